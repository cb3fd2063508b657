#!/usr/bin/env python3
"""After the faults, the worker runs new jobs, and every job that was accepted."""

import os
import sys

import orders

accepted = orders.accepted()
quiet_seconds = float(os.environ.get("QUIET", "0"))
stranded = orders.wait_quietly(accepted, quiet_seconds) if quiet_seconds else 0
orders.check(accepted)
if stranded:
    sys.exit(f"stranded: {stranded} accepted jobs ran only once new ones came")

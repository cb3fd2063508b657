#!/usr/bin/env python3
"""No order is ever charged twice. During a fault, the service need not answer."""

import sys

from helper_charges import charges

if twice := [order for order, count in (charges(attempts=1) or {}).items() if count > 1]:
    sys.exit(f"order {twice[0]} was charged more than once")

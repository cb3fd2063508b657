#!/usr/bin/env python3
"""Delays the faults until the worker has run a job."""

import orders

orders.check(set())

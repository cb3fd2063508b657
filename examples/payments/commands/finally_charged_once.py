#!/usr/bin/env python3
"""After the faults, every confirmed order has exactly one charge."""

import sys
from pathlib import Path

from helper_charges import charges

counts, confirmed = charges(attempts=20), Path("confirmed").read_text().split()
if counts is None or not confirmed:
    sys.exit("the service does not work")
for order in [*confirmed, *counts]:
    if counts.get(order, 0) != 1:
        sys.exit(f"order {order} was charged {counts.get(order, 0)} times")
print(len(confirmed), "orders were confirmed")

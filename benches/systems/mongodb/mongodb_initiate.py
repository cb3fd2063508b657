"""Forms the replica set, with elections that take a second in place of ten. Usage: mongodb_initiate.py IP..."""

import sys

from pymongo import MongoClient  # type: ignore[import-not-found, unused-ignore]

addresses = sys.argv[1:]
members = [{"_id": index, "host": f"{ip}:27017"} for index, ip in enumerate(addresses)]
settings = {"electionTimeoutMillis": 1000, "heartbeatIntervalMillis": 200}
first = MongoClient(addresses[0], directConnection=True)
first.admin.command("replSetInitiate", {"_id": "rs", "members": members, "settings": settings})

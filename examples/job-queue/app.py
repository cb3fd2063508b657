import asyncio
import json
import os
import sys
import time
from datetime import UTC, datetime

import procrastinate

DB = "host=db1 user=postgres connect_timeout=2 keepalives_idle=2 keepalives_interval=1 tcp_user_timeout=5000"
POOL_TIMEOUT = 1 if sys.argv[1] == "client" else 5
app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=DB, timeout=POOL_TIMEOUT, reconnect_timeout=1))

@app.task(name="ship", retry=True)
def ship(order: int) -> None:
    time.sleep(0.2)
    with open(os.environ["ORDEAL_EFFECTS"], "a") as effects:
        effects.write(f"{order}\n")

async def work() -> None:
    async with app.open_async():
        worker = asyncio.create_task(app.run_worker_async(concurrency=4, update_heartbeat_interval=1))
        while "--retry-stalled" in sys.argv and not (await asyncio.wait([worker], timeout=2))[0]:
            for job in await app.job_manager.get_stalled_jobs(seconds_since_heartbeat=5):
                await app.job_manager.retry_job(job, retry_at=datetime.fromtimestamp(0, UTC))
        await worker

if sys.argv[1] == "schema":
    app.open().schema_manager.apply_schema()
elif sys.argv[1] == "worker":
    asyncio.run(work())
else:
    app.open()
    for request in map(json.loads, sys.stdin):
        try:
            ship.defer(order=request["value"])
            print(json.dumps({"id": request["id"], "type": "ok"}), flush=True)
        except procrastinate.exceptions.ConnectorException as error:
            print(json.dumps({"id": request["id"], "type": "unknown", "error": str(error.__cause__)}), flush=True)

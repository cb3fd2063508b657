"""One method for each operation. `request` never retries, and turns any status but 2xx into a safe outcome."""

from __future__ import annotations

import ordeal


class Client(ordeal.HttpClient):
    def read(self, key: str) -> str | None:
        reply = self.request("GET", f"/kv/{key}", accept=[404])
        return reply.text if reply.ok else None

    def write(self, key: str, value: str) -> None:
        # With 503, this server promises that the request had no effect. Any other error leaves the outcome unknown.
        self.request("PUT", f"/kv/{key}", json={"value": value}, refused=[503])

    def cas(self, key: str, expected: str | None, value: str) -> bool:
        change = {"expected": expected, "value": value}
        return self.request("PUT", f"/kv/{key}", json=change, accept=[412], refused=[503]).ok

"""Simulates correct objects. Each operation is invoked, takes effect and completes in separate steps."""

import random
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Protocol

ACCOUNTS = 8
BALANCE = 100


@dataclass(slots=True)
class Call:
    f: str
    value: str
    """The argument as EDN, and after the effect the result."""
    key: str = ""
    kind: str = "invoke"


class Simulated(Protocol):
    def call(self, rng: random.Random, number: int) -> Call: ...

    def apply(self, call: Call, number: int) -> None: ...


class Store:
    """Keys with unique values. The first get after operation `stale_from` returns a value from long before."""

    def __init__(self, keys: int, functions: list[str], stale_from: int | None = None) -> None:
        self.past = {str(key): deque([""], maxlen=20) for key in range(keys)}
        self.functions = functions
        self.stale_from = stale_from

    def call(self, rng: random.Random, number: int) -> Call:
        f = rng.choice(self.functions)
        return Call(f, "nil" if f == "get" else f'"v{number};"', str(rng.randrange(len(self.past))))

    def apply(self, call: Call, number: int) -> None:
        past = self.past[call.key]
        if call.f != "get":
            past.append((past[-1] if call.f == "append" else "") + call.value.strip('"'))
        elif self.stale_from is not None and number > self.stale_from and call.kind == "ok":
            call.value = f'"{past[0]}"'
            self.stale_from = None
        else:
            call.value = f'"{past[-1]}"'


class Queue:
    def __init__(self) -> None:
        self.items: deque[str] = deque()

    def call(self, rng: random.Random, number: int) -> Call:
        return Call("enqueue", str(number)) if rng.random() < 0.5 else Call("dequeue", "nil")

    def apply(self, call: Call, number: int) -> None:
        if call.f == "enqueue":
            self.items.append(call.value)
        elif self.items:
            call.value = self.items.popleft()


class Bank:
    def __init__(self) -> None:
        self.balances = [BALANCE] * ACCOUNTS

    def call(self, rng: random.Random, number: int) -> Call:
        if rng.random() < 0.5:
            return Call("read", "nil")
        source, target = rng.sample(range(ACCOUNTS), 2)
        return Call("transfer", f"{{:from {source} :to {target} :amount {rng.randint(1, 5)} }}")

    def apply(self, call: Call, number: int) -> None:
        if call.f == "read":
            call.value = str(self.balances)
            return
        source, target, amount = map(int, call.value.split()[1::2])
        if self.balances[source] < amount:
            call.kind = "fail"
        else:
            self.balances[source] -= amount
            self.balances[target] += amount


def lines(subject: Simulated, operations: int, clients: int, timeouts: float) -> Iterator[str]:
    """Yields a history as EDN. `timeouts` is the share of unknown outcomes, of which half take effect."""
    rng = random.Random(1)
    processes = list(range(clients))
    pending: dict[int, Call] = {}
    started = 0
    while started < operations or pending:
        client = int(rng.random() * clients)
        call = pending.get(client)
        if call is None:
            if started == operations:
                continue
            started += 1
            call = pending[client] = subject.call(rng, started)
        elif call.kind == "invoke":
            call.kind = "info" if rng.random() < timeouts else "ok"
            if call.kind == "ok" or rng.random() < 0.5:
                subject.apply(call, started)
            continue
        else:
            del pending[client]
        key = f', :key "{call.key}"' if call.key else ""
        yield f"{{:process {processes[client]}, :type :{call.kind}, :f :{call.f}{key}, :value {call.value}}}\n"
        if call.kind == "info":
            processes[client] += clients

"""The load of a chaos run.

Requests originate at the router, so they also reach partitioned machines.
"""

import asyncio
import random
import time
from collections.abc import Coroutine
from functools import partial
from http import HTTPStatus
from itertools import count, cycle
from typing import Any

import aiohttp

from pybernetes.operations.chaos.load import repeat
from pybernetes.testing.linearizability import (
    CompareAndSet,
    Operation,
    Read,
    RegisterAnswer,
    RegisterRequest,
    Write,
)
from tests.support.chaos import history
from tests.support.chaos.check import is_settled
from tests.support.chaos.workload import STATEFULSET

from ..api import APPS, CONFIGMAPS, FAILURES, Api
from ..ha_cluster import CONTROL_PLANE, HaCluster
from .check import Observed
from .workload import WEB

REGISTERS = ("register-0", "register-1")
WORKLOADS = (f"{APPS}/deployments/{WEB}", f"{APPS}/statefulsets/{STATEFULSET}")
TIMEOUT_S = 1.0
"""The request timeout; shorter than most faults, so that new requests start during a fault."""
CREATE_INTERVAL_S = 0.1
REGISTER_INTERVAL_S = 0.04
ROLLOUT_INTERVAL_S = 0.5
RETRY_S = 0.1


class Load:
    """Makes requests to every API server, and records their outcomes."""

    def __init__(self, api: Api, cluster: HaCluster, observed: Observed, seed: int) -> None:
        self._api = api
        self._machines = cluster.machines
        self._observed = observed
        self._rng = random.Random(seed)
        self._numbers = count()
        self._slots = cycle(range(CONTROL_PLANE))
        self._revision = 0
        self._last_seen: dict[str, bytes | None] = dict.fromkeys(REGISTERS)
        self.acknowledged_s: list[list[float]] = [[] for _ in range(CONTROL_PLANE)]
        """The start times of the creates that each API server acknowledged, indexed by machine
        slot.
        """
        self.rollouts = 0

    async def prepare(self) -> None:
        """Create the registers."""
        for name in REGISTERS:
            self._observed.registers[name] = []
            await self._api.request(self._machines[0], "POST", CONFIGMAPS, _named(name))

    def rollout_loops(self, slowdown: float) -> list[Coroutine[Any, Any, None]]:
        """Return the loops that keep rollouts going."""
        interval_s = slowdown * ROLLOUT_INTERVAL_S
        return [repeat(partial(self._roll_out, each), [], interval_s) for each in WORKLOADS]

    def request_loops(self, slowdown: float) -> list[Coroutine[Any, Any, None]]:
        """Return the loops that create, read and write ConfigMaps."""
        requests = self._observed.history.api_requests
        clients = (
            (self._create, CREATE_INTERVAL_S),
            (self._read_register, REGISTER_INTERVAL_S),
            (self._write_register, 2 * REGISTER_INTERVAL_S),
        )
        return [
            repeat(partial(call, slot), requests, slowdown * interval_s)
            for call, interval_s in clients
            for slot in range(CONTROL_PLANE)
        ]

    async def _request(self, slot: int, method: str, path: str, body: Any = None) -> Any:
        async with asyncio.timeout(TIMEOUT_S):
            return await self._api.request(self._machines[slot], method, path, body)

    async def _create(self, slot: int) -> None:
        name = f"write-{next(self._numbers)}"
        floor = self._revision
        started_s = time.monotonic()
        created = await self._request(slot, "POST", CONFIGMAPS, _named(name))
        revision = int(created["metadata"].get("resourceVersion") or 0)
        self._revision = max(self._revision, revision)
        self._observed.history.writes.append(history.Write(name, revision, floor))
        self.acknowledged_s[slot].append(started_s)

    async def _read_register(self, slot: int) -> None:
        """Read with a get, or with a list, which the API server serves from its cache."""
        name = self._rng.choice(REGISTERS)
        started_s = time.monotonic()
        if self._rng.choice((True, False)):
            response = await self._request(slot, "GET", f"{CONFIGMAPS}/{name}")
        else:
            selected = f"{CONFIGMAPS}?fieldSelector=metadata.name={name}"
            (response,) = (await self._request(slot, "GET", selected))["items"]
        value = self._last_seen[name] = response.get("data", {}).get("value", "").encode() or None
        self._record(name, Read(), (value,), started_s)

    async def _write_register(self, slot: int) -> None:
        """Write a unique value; half of the time as a compare-and-set on the last value read."""
        name = self._rng.choice(REGISTERS)
        value = str(next(self._numbers))
        expected = self._last_seen[name]
        request: RegisterRequest = Write(value.encode())
        patch: Any = {"data": {"value": value}}
        if expected and self._rng.choice((True, False)):
            request = CompareAndSet(expected, value.encode())
            patch = [
                {"op": "test", "path": "/data/value", "value": expected.decode()},
                {"op": "replace", "path": "/data/value", "value": value},
            ]
        started_s = time.monotonic()
        unknown: Operation[RegisterRequest, RegisterAnswer] = Operation(request, None, started_s)
        # recorded first, so that the write is kept even if this task is cancelled
        self._observed.registers[name].append(unknown)
        try:
            await self._request(slot, "PATCH", f"{CONFIGMAPS}/{name}", patch)
        except aiohttp.ClientResponseError as error:
            if error.status != HTTPStatus.UNPROCESSABLE_ENTITY or isinstance(request, Write):
                raise
        else:
            self._record(name, request, True, started_s)
        operations = self._observed.registers[name]
        del operations[next(-n for n in count(1) if operations[-n] is unknown)]  # near the end

    def _record(
        self, name: str, request: RegisterRequest, response: RegisterAnswer, started_s: float
    ) -> None:
        self._observed.registers[name].append(
            Operation(request, response, started_s, time.monotonic())
        )

    async def _roll_out(self, path: str) -> None:
        slot = next(self._slots)
        response = await self._request(slot, "GET", path)
        if is_settled(response):
            annotations = {"rollout": str(response["metadata"]["generation"])}
            patch = {"spec": {"template": {"metadata": {"annotations": annotations}}}}
            await self._request(slot, "PATCH", path, patch)
            self.rollouts += 1

    async def watch(self) -> None:
        """Watch the ConfigMaps, failing over to the next API server on an error or timeout."""
        log = None
        for slot in cycle(range(CONTROL_PLANE)):
            try:
                if log is None:
                    response = await self._request(slot, "GET", CONFIGMAPS)
                    log = history.WatchLog(int(response["metadata"]["resourceVersion"]), [])
                    self._observed.history.configmaps.append(log)
                machine = self._machines[slot]
                async for event in self._api.watch(machine, CONFIGMAPS, log.end, TIMEOUT_S):
                    if event["type"] != "ERROR":
                        log.events.append(event["object"])
                    elif event["object"]["code"] == HTTPStatus.GONE:
                        log = None
                        break
            except FAILURES as error:
                if getattr(error, "status", None) == HTTPStatus.GONE:
                    log = None
            await asyncio.sleep(RETRY_S)


def _named(name: str) -> Any:
    return {"metadata": {"name": name}}

"""What the proxy logs and records when it cannot listen."""

import asyncio
import errno
import os
import random
from collections.abc import AsyncIterator

import pytest

from pybernetes.api.core_v1 import Event, Service
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.services.proxy.core.table import TCP, Front, Route
from pybernetes.services.proxy.sync.service_warnings import ServiceWarnings
from tests.support.objects import FakeObjects
from tests.support.waiting import eventually


class Bench:
    def __init__(self, api: FakeObjects, warnings: ServiceWarnings, events: EventRecorder) -> None:
        self._api = api
        self._warnings = warnings
        self._events = events

    def fail(self, name: str, port: int, code: int, pod_uid: str = "") -> None:
        route = Route(f"default/{name}", "", Front("127.96.0.2", port, TCP), (), pod_uid=pod_uid)
        self._warnings.report_bind_error(route, OSError(code, os.strerror(code)))

    async def events(self) -> dict[str, str]:
        await eventually(lambda: not list(self._events.left()))
        events = self._api.list(Event, "default")
        return {event.involved_object.name: event.message for event in events}


@pytest.fixture
async def bench() -> AsyncIterator[Bench]:
    async with FakeObjects(ids=SystemIds()) as api, dial(api.target, None) as channel:
        for name in ("kubernetes", "web"):
            api.put(Service, {"metadata": {"name": name}}, "default")
        client = ObjectsClient(channel, field_manager="test")
        events = EventRecorder(client, component="test", clock=SystemClock(), ids=SystemIds())
        services = Informer(client, Service, rng=random.Random(0))
        tasks = [asyncio.create_task(events.run()), asyncio.create_task(services.run())]
        await services.synced.wait()
        yield Bench(api, ServiceWarnings(events, services), events)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


async def test_low_ports_are_one_warning_and_an_event_for_the_users_services(bench, capsys):
    bench.fail("kubernetes", 443, errno.EACCES)
    bench.fail("web", 80, errno.EACCES)
    [line] = capsys.readouterr().err.splitlines()
    assert "level=warning" in line
    assert "up --rootless-network isolated" in line
    assert await bench.events() == {
        "web": "cannot listen on 127.96.0.2:80: Permission denied. Fix: use a port from 1024,"
        " or run `pybernetes down && pybernetes up --rootless-network isolated`"
    }


async def test_a_low_host_port_needs_root_even_with_full(bench):
    bench.fail("pod", 80, errno.EACCES, pod_uid="u")
    assert (await bench.events())["pod"].endswith("or a cluster that runs as root")


@pytest.mark.parametrize(("port", "code"), [(80, errno.EADDRINUSE), (8080, errno.EACCES)])
async def test_any_other_failure_to_listen_is_an_error(bench, capsys, port, code):
    bench.fail("kubernetes", port, code)
    assert "level=error" in capsys.readouterr().err
    assert list(await bench.events()) == ["kubernetes"]

"""Scheduler extenders against a real HTTP server: requests, responses and failures."""

import asyncio
import base64
import json
import ssl
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web

from pybernetes.api.core_v1 import Event, Node, Pod
from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.run import serve
from pybernetes.component.tls import server_ssl_context
from pybernetes.services.scheduler import app
from pybernetes.services.scheduler.config import Config
from tests.support.builders import node_tree, pod_tree
from tests.support.objects import FakeObjects

Answer = Callable[[Any], Any]


class Extender:
    """A fake extender that serves each verb with a handler function."""

    def __init__(self, **answers: Answer) -> None:
        self.answers = answers
        self.asked: list[tuple[str, Any]] = []
        self.url = ""
        self.tls: ssl.SSLContext | None = None
        self.thinks, self.may_answer = asyncio.Event(), asyncio.Event()
        self.may_answer.set()

    async def _answer(self, request: web.Request) -> web.Response:
        verb, question = request.match_info["verb"], await request.json()
        self.asked.append((verb, question))
        self.thinks.set()
        await self.may_answer.wait()
        answer = self.answers[verb](question)
        return web.json_response(answer, status=200 if answer is not None else 500)

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        application = web.Application()
        application.router.add_post("/{verb}", self._answer)
        runner = web.AppRunner(application)
        await runner.setup()
        await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=self.tls).start()
        host, port = runner.addresses[0]
        self.url = f"http{'s' if self.tls else ''}://{host}:{port}"
        try:
            yield
        finally:
            await runner.cleanup()


@asynccontextmanager
async def scheduling(
    fake: FakeObjects, directory: Path, extender: Extender, **settings: Any
) -> AsyncIterator[None]:
    """Run the scheduler service with one extender."""
    verbs = {f"{verb}Verb": verb for verb in extender.answers}
    file = directory / "scheduler.yaml"
    kind = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}
    async with extender.serving():
        extenders = [{"urlPrefix": extender.url, "weight": 1, **verbs, **settings}]
        file.write_text(json.dumps({**kind, "extenders": extenders}))
        config = Config(
            listen="127.0.0.1:0", apiserver=fake.target, leader_elect=False, config=file
        )
        stop = asyncio.Event()
        async with asyncio.timeout(15), asyncio.TaskGroup() as tasks:
            tasks.create_task(serve(app.start, config, stop))
            yield
            stop.set()


async def until(fake: FakeObjects, holds: Callable[[], bool]) -> None:
    written = asyncio.Event()
    fake.store.on_commit.append(written.set)
    while not holds():
        written.clear()
        await written.wait()


@pytest.fixture
async def fake() -> AsyncIterator[FakeObjects]:
    async with FakeObjects() as server:
        for name in ("node-0", "node-1", "node-2"):
            server.put(Node, node_tree(name, cpu="2"))
        yield server


def place(fake: FakeObjects, name: str) -> str:
    return fake.get(Pod, name, "default").spec.node_name


def leaving(fake: FakeObjects) -> list[str]:
    metas = [each.metadata for each in fake.list(Pod)]
    return [meta.name for meta in metas if meta.deletion_timestamp is not None]


def told(fake: FakeObjects) -> list[str]:
    return [each.message for each in fake.list(Event) if each.reason == "FailedScheduling"]


async def test_an_extender_filters_and_scores(fake: FakeObjects, tmp_path: Path) -> None:
    extender = Extender(
        filter=lambda asked: {
            "nodeNames": [name for name in asked["NodeNames"] if name != "node-0"],
            "FailedNodes": {"node-0": "too loud"},
        },
        prioritize=lambda asked: [{"Host": "node-2", "Score": 10}],
    )
    async with scheduling(fake, tmp_path, extender, nodeCacheCapable=True):
        fake.put(Pod, pod_tree("web"))
        await until(fake, lambda: place(fake, "web") == "node-2")
    (_, filtered), (_, scored) = extender.asked
    assert filtered["Pod"]["metadata"]["name"] == "web"
    assert sorted(filtered["NodeNames"]) == ["node-0", "node-1", "node-2"]
    assert sorted(scored["NodeNames"]) == ["node-1", "node-2"]


async def test_nodes_are_sent_whole_and_refusals_are_told(
    fake: FakeObjects, tmp_path: Path
) -> None:
    def refuse(asked: Any) -> Any:
        names = [each["metadata"]["name"] for each in asked["Nodes"]["items"]]
        return {"Nodes": {"items": []}, "FailedNodes": dict.fromkeys(names, "not today")}

    fake.put(Node, node_tree("node-2", unschedulable=True))
    async with scheduling(fake, tmp_path, Extender(filter=refuse)):
        fake.put(Pod, pod_tree("web"))
        await until(fake, lambda: bool(told(fake)))
    message = "0/3 nodes are available: 1 node(s) were unschedulable, 2 not today."
    assert told(fake)[0].startswith(message)


async def test_what_an_extender_said_is_checked_again_in_the_cluster_as_it_is_then(
    fake: FakeObjects, tmp_path: Path
) -> None:
    """While the extender call for one pod is pending, another pod takes the best node."""
    managed = {"managedResources": [{"name": "example.com/gpu", "ignoredByScheduler": True}]}
    extender = Extender(prioritize=lambda _: [{"Host": place(fake, "other"), "Score": 10}])
    extender.may_answer.clear()
    async with scheduling(fake, tmp_path, extender, **managed):
        fake.put(Pod, pod_tree("web", requests={"cpu": "2", "example.com/gpu": "1"}))
        await extender.thinks.wait()
        fake.put(Pod, pod_tree("other", requests={"cpu": "2"}))
        await until(fake, lambda: bool(place(fake, "other")))
        extender.may_answer.set()
        await until(fake, lambda: bool(place(fake, "web")))
    assert place(fake, "web") != place(fake, "other")
    assert [asked["Pod"]["metadata"]["name"] for _, asked in extender.asked] == ["web"]


@pytest.mark.parametrize("ignorable", [False, True])
async def test_a_failing_extender_holds_up_its_pods_unless_it_may_be_ignored(
    fake: FakeObjects, tmp_path: Path, ignorable: bool
) -> None:
    extender = Extender(filter=lambda _: None)
    async with scheduling(fake, tmp_path, extender, ignorable=ignorable):
        fake.put(Pod, pod_tree("web"))
        await until(fake, lambda: bool(place(fake, "web") or told(fake)))
    assert bool(place(fake, "web")) is ignorable
    assert ignorable or told(fake)[0].startswith(f'extender "{extender.url}/filter": 500')


async def test_an_extender_is_known_by_its_certificate_and_knows_us_by_ours(
    fake: FakeObjects, tmp_path: Path
) -> None:
    authority = make_ca(tmp_path)
    server = issue(authority, "extender", (), ("licences.test",), tmp_path)
    us = issue(authority, "scheduler", (), (), tmp_path)
    extender = Extender(prioritize=lambda _: [{"Host": "node-1", "Score": 10}])
    extender.tls = server_ssl_context(server)
    extender.tls.verify_mode = ssl.CERT_REQUIRED
    files = {"caData": us.ca, "certData": us.cert, "keyData": us.key}
    data = {name: base64.b64encode(path.read_bytes()).decode() for name, path in files.items()}
    settings = {"tlsConfig": {"serverName": "licences.test", **data}}
    async with scheduling(fake, tmp_path, extender, **settings):
        fake.put(Pod, pod_tree("web"))
        await until(fake, lambda: bool(place(fake, "web")))
    assert (place(fake, "web"), len(extender.asked)) == ("node-1", 1)


async def test_an_extender_binds(fake: FakeObjects, tmp_path: Path) -> None:
    def bind(asked: Any) -> Any:
        tree = pod_tree(asked["PodName"], node=asked["Node"], labels={"by": "extender"})
        fake.put(Pod, tree)
        return {}

    async with scheduling(fake, tmp_path, Extender(bind=bind)):
        fake.put(Pod, pod_tree("web"))
        await until(fake, lambda: bool(place(fake, "web")))
    assert fake.get(Pod, "web", "default").metadata.labels == {"by": "extender"}


async def test_an_extender_has_a_say_in_who_has_to_go(fake: FakeObjects, tmp_path: Path) -> None:
    for number in range(3):
        name = f"old-{number}"
        fake.put(Pod, pod_tree(name, requests={"cpu": "2"}, node=f"node-{number}"))

    def preempt(asked: Any) -> Any:
        victims = asked["NodeNameToVictims"]["node-1"]
        pods = [{"UID": each["metadata"]["uid"]} for each in victims["Pods"]]
        return {"NodeNameToMetaVictims": {"node-1": {"Pods": pods}}}

    async with scheduling(fake, tmp_path, Extender(preempt=preempt)):
        fake.put(Pod, pod_tree("new", requests={"cpu": "2"}, priority=5))
        await until(fake, lambda: bool(leaving(fake)))
    assert leaving(fake) == ["old-1"]


async def test_nobody_is_evicted_for_a_pod_that_has_got_its_place_meanwhile(
    fake: FakeObjects, tmp_path: Path
) -> None:
    for number in range(3):
        name = f"old-{number}"
        fake.put(Pod, pod_tree(name, requests={"cpu": "2"}, node=f"node-{number}"))

    def preempt(asked: Any) -> Any:
        node = {"new": "node-0", "next": "node-1"}[asked["Pod"]["metadata"]["name"]]
        victims = asked["NodeNameToVictims"][node]["Pods"]
        pods = [{"UID": each["metadata"]["uid"]} for each in victims]
        return {"NodeNameToMetaVictims": {node: {"Pods": pods}}}

    extender = Extender(preempt=preempt)
    extender.may_answer.clear()
    async with scheduling(fake, tmp_path, extender):
        fake.put(Pod, pod_tree("new", requests={"cpu": "2"}, priority=5))
        await extender.thinks.wait()
        fake.remove(Pod, "old-2", "default")
        await until(fake, lambda: place(fake, "new") == "node-2")
        extender.may_answer.set()
        fake.put(Pod, pod_tree("next", requests={"cpu": "2"}, priority=5))
        await until(fake, lambda: bool(leaving(fake)))
    assert leaving(fake) == ["old-1"]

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

Handler = Callable[[Any], Any]


class Extender:
    """A fake extender that serves each verb with a handler function."""

    def __init__(self, **handlers: Handler) -> None:
        self.handlers = handlers
        self.requests: list[tuple[str, Any]] = []
        self.url = ""
        self.tls: ssl.SSLContext | None = None
        self.received = asyncio.Event()
        self.may_respond = asyncio.Event()
        self.may_respond.set()

    async def _handle(self, request: web.Request) -> web.Response:
        verb = request.match_info["verb"]
        body = await request.json()
        self.requests.append((verb, body))
        self.received.set()
        await self.may_respond.wait()
        response = self.handlers[verb](body)
        return web.json_response(response, status=200 if response is not None else 500)

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        application = web.Application()
        application.router.add_post("/{verb}", self._handle)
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
    verbs = {f"{verb}Verb": verb for verb in extender.handlers}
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


async def watch_until(fake: FakeObjects, condition: Callable[[], bool]) -> None:
    written = asyncio.Event()
    fake.store.on_commit.append(written.set)
    while not condition():
        written.clear()
        await written.wait()


@pytest.fixture
async def fake() -> AsyncIterator[FakeObjects]:
    async with FakeObjects() as server:
        for name in ("node-0", "node-1", "node-2"):
            server.put(Node, node_tree(name, cpu="2"))
        yield server


def node_of(fake: FakeObjects, name: str) -> str:
    return fake.get(Pod, name, "default").spec.node_name


def terminating(fake: FakeObjects) -> list[str]:
    metas = [each.metadata for each in fake.list(Pod)]
    return [meta.name for meta in metas if meta.deletion_timestamp is not None]


def failure_messages(fake: FakeObjects) -> list[str]:
    return [each.message for each in fake.list(Event) if each.reason == "FailedScheduling"]


async def test_an_extender_filters_and_scores(fake: FakeObjects, tmp_path: Path) -> None:
    extender = Extender(
        filter=lambda args: {
            "nodeNames": [name for name in args["NodeNames"] if name != "node-0"],
            "FailedNodes": {"node-0": "too loud"},
        },
        prioritize=lambda args: [{"Host": "node-2", "Score": 10}],
    )
    async with scheduling(fake, tmp_path, extender, nodeCacheCapable=True):
        fake.put(Pod, pod_tree("web"))
        await watch_until(fake, lambda: node_of(fake, "web") == "node-2")
    (_, filtered), (_, scored) = extender.requests
    assert filtered["Pod"]["metadata"]["name"] == "web"
    assert sorted(filtered["NodeNames"]) == ["node-0", "node-1", "node-2"]
    assert sorted(scored["NodeNames"]) == ["node-1", "node-2"]


@pytest.mark.core
async def test_extender_receives_full_nodes_and_its_rejections_are_reported(
    fake: FakeObjects, tmp_path: Path
) -> None:
    def reject_all(args: Any) -> Any:
        names = [each["metadata"]["name"] for each in args["Nodes"]["items"]]
        return {"Nodes": {"items": []}, "FailedNodes": dict.fromkeys(names, "not today")}

    fake.put(Node, node_tree("node-2", unschedulable=True))
    async with scheduling(fake, tmp_path, Extender(filter=reject_all)):
        fake.put(Pod, pod_tree("web"))
        await watch_until(fake, lambda: bool(failure_messages(fake)))
    message = "0/3 nodes are available: 1 node(s) were unschedulable, 2 not today."
    assert failure_messages(fake)[0].startswith(message)


async def test_extender_result_is_rechecked_against_the_current_cluster(
    fake: FakeObjects, tmp_path: Path
) -> None:
    """While the extender call for one pod is pending, another pod takes the best node."""
    managed = {"managedResources": [{"name": "example.com/gpu", "ignoredByScheduler": True}]}
    extender = Extender(prioritize=lambda _: [{"Host": node_of(fake, "other"), "Score": 10}])
    extender.may_respond.clear()
    async with scheduling(fake, tmp_path, extender, **managed):
        fake.put(Pod, pod_tree("web", requests={"cpu": "2", "example.com/gpu": "1"}))
        await extender.received.wait()
        fake.put(Pod, pod_tree("other", requests={"cpu": "2"}))
        await watch_until(fake, lambda: bool(node_of(fake, "other")))
        extender.may_respond.set()
        await watch_until(fake, lambda: bool(node_of(fake, "web")))
    assert node_of(fake, "web") != node_of(fake, "other")
    assert [args["Pod"]["metadata"]["name"] for _, args in extender.requests] == ["web"]


@pytest.mark.core
@pytest.mark.parametrize("ignorable", [False, True])
async def test_failing_extender_blocks_its_pods_unless_ignorable(
    fake: FakeObjects, tmp_path: Path, ignorable: bool
) -> None:
    extender = Extender(filter=lambda _: None)
    async with scheduling(fake, tmp_path, extender, ignorable=ignorable):
        fake.put(Pod, pod_tree("web"))
        await watch_until(fake, lambda: bool(node_of(fake, "web") or failure_messages(fake)))
    assert bool(node_of(fake, "web")) is ignorable
    assert ignorable or failure_messages(fake)[0].startswith(
        f'extender "{extender.url}/filter": 500'
    )


async def test_extender_connection_uses_mutual_tls(fake: FakeObjects, tmp_path: Path) -> None:
    ca = make_ca(tmp_path)
    server = issue(ca, "extender", (), ("licences.test",), tmp_path)
    client = issue(ca, "scheduler", (), (), tmp_path)
    extender = Extender(prioritize=lambda _: [{"Host": "node-1", "Score": 10}])
    extender.tls = server_ssl_context(server)
    extender.tls.verify_mode = ssl.CERT_REQUIRED
    files = {"caData": client.ca, "certData": client.cert, "keyData": client.key}
    data = {name: base64.b64encode(path.read_bytes()).decode() for name, path in files.items()}
    settings = {"tlsConfig": {"serverName": "licences.test", **data}}
    async with scheduling(fake, tmp_path, extender, **settings):
        fake.put(Pod, pod_tree("web"))
        await watch_until(fake, lambda: bool(node_of(fake, "web")))
    assert (node_of(fake, "web"), len(extender.requests)) == ("node-1", 1)


async def test_extender_can_bind_pods(fake: FakeObjects, tmp_path: Path) -> None:
    def bind(args: Any) -> Any:
        tree = pod_tree(args["PodName"], node=args["Node"], labels={"by": "extender"})
        fake.put(Pod, tree)
        return {}

    async with scheduling(fake, tmp_path, Extender(bind=bind)):
        fake.put(Pod, pod_tree("web"))
        await watch_until(fake, lambda: bool(node_of(fake, "web")))
    assert fake.get(Pod, "web", "default").metadata.labels == {"by": "extender"}


@pytest.mark.core
async def test_extender_can_select_the_preemption_victims(
    fake: FakeObjects, tmp_path: Path
) -> None:
    for number in range(3):
        name = f"old-{number}"
        fake.put(Pod, pod_tree(name, requests={"cpu": "2"}, node=f"node-{number}"))

    def preempt(args: Any) -> Any:
        victims = args["NodeNameToVictims"]["node-1"]
        pods = [{"UID": each["metadata"]["uid"]} for each in victims["Pods"]]
        return {"NodeNameToMetaVictims": {"node-1": {"Pods": pods}}}

    async with scheduling(fake, tmp_path, Extender(preempt=preempt)):
        fake.put(Pod, pod_tree("new", requests={"cpu": "2"}, priority=5))
        await watch_until(fake, lambda: bool(terminating(fake)))
    assert terminating(fake) == ["old-1"]


@pytest.mark.core
async def test_no_pod_is_preempted_for_a_pod_that_was_scheduled_meanwhile(
    fake: FakeObjects, tmp_path: Path
) -> None:
    for number in range(3):
        name = f"old-{number}"
        fake.put(Pod, pod_tree(name, requests={"cpu": "2"}, node=f"node-{number}"))

    def preempt(args: Any) -> Any:
        node = {"new": "node-0", "next": "node-1"}[args["Pod"]["metadata"]["name"]]
        victims = args["NodeNameToVictims"][node]["Pods"]
        pods = [{"UID": each["metadata"]["uid"]} for each in victims]
        return {"NodeNameToMetaVictims": {node: {"Pods": pods}}}

    extender = Extender(preempt=preempt)
    extender.may_respond.clear()
    async with scheduling(fake, tmp_path, extender):
        fake.put(Pod, pod_tree("new", requests={"cpu": "2"}, priority=5))
        await extender.received.wait()
        fake.remove(Pod, "old-2", "default")
        await watch_until(fake, lambda: node_of(fake, "new") == "node-2")
        extender.may_respond.set()
        fake.put(Pod, pod_tree("next", requests={"cpu": "2"}, priority=5))
        await watch_until(fake, lambda: bool(terminating(fake)))
    assert terminating(fake) == ["old-1"]


@pytest.mark.core
async def test_pod_is_retried_after_repeated_extender_errors(
    fake: FakeObjects, tmp_path: Path
) -> None:
    responses = iter([None, None, {"NodeNames": ["node-1"]}])
    extender = Extender(filter=lambda _: next(responses))
    async with scheduling(fake, tmp_path, extender, nodeCacheCapable=True):
        fake.put(Pod, pod_tree("web"))
        await watch_until(fake, lambda: node_of(fake, "web") == "node-1")

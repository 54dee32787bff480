"""The client and the scheduler against a real API server, on our store and on a real etcd."""

import asyncio
import random
import signal
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from pybernetes.api.core_v1 import ConfigMap, Event, Node, Pod
from pybernetes.api.core_v1 import Namespace as KubernetesNamespace
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.machinery import errors
from pybernetes.testing.ports import free_port
from tests.support.builders import node_tree, pod_tree
from tests.support.forked import Forked

START_S = 20.0


@dataclass
class ControlPlane:
    """A store, an API server and a scheduler as separate processes, over mutual TLS.

    No controller creates ServiceAccounts here, so that admission plugin is disabled.
    """

    directory: Path
    engine: str
    """The store implementation: `pybernetes`, or `etcd` (without TLS)."""
    ports: dict[str, int] = field(default_factory=dict)
    processes: dict[str, Forked | subprocess.Popen[bytes]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        ca = make_ca(self.directory)

        def certificate(name: str, *groups: str) -> TlsFiles:
            return issue(ca, name, groups, ["127.0.0.1", "localhost"], self.directory)

        self.server = certificate("kube-apiserver", "system:masters")
        self.admin = certificate("kubernetes-admin", "system:masters")
        self.scheduler = certificate("system:kube-scheduler")
        names = ("store", "peer", "rest", "apiserver", "scheduler")
        self.ports = {name: free_port() for name in names}

    def address(self, name: str) -> str:
        return f"127.0.0.1:{self.ports[name]}"

    def start(self, name: str) -> None:
        """Start `store`, `apiserver` or `scheduler`."""
        program, *flags = self._command(name)
        log = self.directory / f"{name}.log"
        if program == "etcd":
            with log.open("ab") as file:
                self.processes[name] = subprocess.Popen((program, *flags), stderr=file)
        else:
            self.processes[name] = Forked(program, flags, log)

    def _command(self, name: str) -> Sequence[str]:
        program = f"pybernetes-{name}"
        tls = _tls(self.scheduler if name == "scheduler" else self.server, "tls")
        match name, self.engine:
            case "store", "etcd":
                peer = f"http://{self.address('peer')}"
                client = f"http://{self.address('store')}"
                return (
                    *("etcd", "--data-dir", str(self.directory / "store")),
                    *("--listen-client-urls", client, "--advertise-client-urls", client),
                    *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
                    *("--initial-cluster", f"default={peer}"),
                )
            case "store", _:
                return (
                    program,
                    *tls,
                    "--name=store-1",
                    f"--listen={self.address('store')}",
                    f"--peer-listen={self.address('peer')}",
                    f"--initial-cluster=store-1={self.address('peer')}",
                    f"--data-dir={self.directory / 'store'}",
                )
            case "apiserver", engine:
                return (
                    program,
                    *tls,
                    f"--listen={self.address('rest')}",
                    f"--grpc-listen={self.address('apiserver')}",
                    f"--etcd-servers={self.address('store')}",
                    "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition",
                    *(_tls(self.server, "etcd") if engine == "pybernetes" else ()),
                )
        apiserver = f"--apiserver={self.address('apiserver')}"
        return (program, *tls, f"--listen={self.address('scheduler')}", apiserver)

    async def kill(self, name: str, number: int = signal.SIGKILL) -> int:
        """Signal a process and wait for it to exit."""
        process = self.processes.pop(name)
        process.send_signal(number)
        return await asyncio.to_thread(process.wait)


def _tls(files: TlsFiles, prefix: str) -> tuple[str, ...]:
    return (
        f"--{prefix}-ca={files.ca}",
        f"--{prefix}-cert={files.cert}",
        f"--{prefix}-key={files.key}",
    )


ETCD = pytest.param("etcd", marks=[pytest.mark.needs("etcd"), pytest.mark.long])


@pytest.fixture(params=["pybernetes", ETCD])
async def plane(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[ControlPlane]:
    """A running control plane; its processes' logs are printed when a test fails."""
    control_plane = ControlPlane(tmp_path, request.param)
    try:
        for name in ("store", "apiserver"):
            control_plane.start(name)
        yield control_plane
    finally:
        for name in [*control_plane.processes]:
            await control_plane.kill(name)
        for log in sorted(tmp_path.glob("*.log")):
            print(log.name, log.read_text(), sep="\n")


@pytest.fixture
async def client(plane: ControlPlane) -> AsyncIterator[ObjectsClient]:
    async with dial(plane.address("apiserver"), plane.admin) as channel:
        yield ObjectsClient(channel, field_manager="test", timeout_s=START_S, rng=random.Random(1))


class _End(Exception):
    pass


async def run_with_informers(
    client: ObjectsClient, scenario: Callable[[Informers, asyncio.Event], Awaitable[None]]
) -> None:
    """Run `scenario` with synced informers. Its event is set when a Pod or an Event changes."""
    changed = asyncio.Event()
    try:
        async with asyncio.timeout(40), asyncio.TaskGroup() as tasks:
            informers = Informers(client, tasks, rng=random.Random(1))
            informers.of(Pod).add_handler(lambda old, new: changed.set())
            informers.of(Event).add_handler(lambda old, new: changed.set())
            informers.start()
            await informers.wait_synced(START_S)
            await scenario(informers, changed)
            raise _End
    except* _End:
        pass


async def watch_until(changed: asyncio.Event, predicate: Callable[[], bool]) -> None:
    while not predicate():
        changed.clear()
        await changed.wait()


async def test_client_crud_watch_and_typed_api_errors(
    client: ObjectsClient,
) -> None:
    created = await client.create(
        ConfigMap, {"metadata": {"name": "a"}, "data": {"k": "1"}}, "default"
    )
    assert created.metadata.uid
    start = created.metadata.resource_version
    patched = await client.patch(ConfigMap, "a", {"data": {"k": "2"}}, "default")
    assert patched.data == {"k": "2"}
    stale = {"metadata": {"resourceVersion": start}, "data": {"k": "3"}}
    with pytest.raises(errors.Conflict):
        await client.patch(ConfigMap, "a", stale, "default")
    with pytest.raises(errors.AlreadyExists):
        await client.create(ConfigMap, {"metadata": {"name": "a"}}, "default")
    with pytest.raises(errors.NotFound):
        await client.get(ConfigMap, "none", "default")
    with pytest.raises(errors.NotFound):
        await client.create(ConfigMap, {"metadata": {"name": "a"}}, "no-such-namespace")
    with pytest.raises(errors.Conflict):
        await client.delete(ConfigMap, "a", "default", uid="another")
    await client.delete(ConfigMap, "a", "default", uid=created.metadata.uid)
    received: list[tuple[str, str]] = []
    watch = client.watch(ConfigMap, "default", resource_version=start)
    async with asyncio.timeout(10), aclosing(watch) as events:
        async for event in events:
            if event.object.metadata.name == "a":
                received.append((event.type, event.object.data.get("k", "")))
            if event.type == "DELETED":
                break
    assert received == [("MODIFIED", "2"), ("DELETED", "2")]


async def replace_apiserver(plane: ControlPlane, client: ObjectsClient) -> None:
    await plane.kill("apiserver")
    plane.start("apiserver")
    await client.list(Node)  # a write could go into the dead connection, and is not repeated


@pytest.mark.invariant
async def test_informers_survive_an_api_server_kill(
    plane: ControlPlane, client: ObjectsClient
) -> None:
    await client.create(Pod, pod_tree("before"), "default")

    async def scenario(informers: Informers, changed: asyncio.Event) -> None:
        pods = informers.of(Pod)
        assert pods.get("default", "before") is not None
        await replace_apiserver(plane, client)
        await client.create(Pod, pod_tree("after"), "default")
        await client.delete(Pod, "before", "default", grace_period_s=0)
        await watch_until(changed, lambda: [p.metadata.name for p in pods.list()] == ["after"])

    await run_with_informers(client, scenario)


@pytest.mark.invariant
async def test_scheduler_binds_and_reports_unschedulable_across_kills(
    plane: ControlPlane, client: ObjectsClient
) -> None:
    plane.start("scheduler")
    for i in range(2):
        manifest = node_tree(f"node-{i}", cpu="20")
        await client.create(Node, manifest)
        await client.patch(Node, f"node-{i}", {"status": manifest["status"]}, subresource="status")

    async def scenario(informers: Informers, changed: asyncio.Event) -> None:
        pods = informers.of(Pod)
        events = informers.of(Event)

        def bound(count: int) -> bool:
            return sum(bool(pod.spec.node_name) for pod in pods.list()) == count

        for i in range(20):
            await client.create(Pod, pod_tree(f"web-{i}", requests={"cpu": "1"}), "default")
        await watch_until(changed, lambda: bound(20))
        await plane.kill("scheduler")
        plane.start("scheduler")
        await client.create(Pod, pod_tree("late"), "default")
        await watch_until(changed, lambda: bound(21))
        await replace_apiserver(plane, client)
        await client.create(Pod, pod_tree("huge", requests={"cpu": "50"}), "default")

        def is_unschedulable() -> bool:
            huge = pods.get("default", "huge")
            return huge is not None and any(
                condition.type == "PodScheduled" and condition.reason == "Unschedulable"
                for condition in huge.status.conditions
            )

        await watch_until(changed, is_unschedulable)
        message = (
            "0/2 nodes are available: 2 Insufficient cpu. "
            "no new claims to deallocate, preemption: "
            "0/2 nodes are available: 2 Preemption is not helpful for scheduling."
        )
        await watch_until(changed, lambda: message in {event.message for event in events.list()})

    await run_with_informers(client, scenario)
    node_names = [pod.spec.node_name for pod in (await client.list(Pod, "default")).items]
    assert 8 <= node_names.count("node-0") <= 13
    assert await plane.kill("scheduler", signal.SIGTERM) == 0


async def test_status_accepts_a_strategic_merge_patch(client: ObjectsClient) -> None:
    await client.create(Pod, pod_tree("web"), "default")
    for type_ in ("PodScheduled", "Ready"):
        conditions = [{"type": type_, "status": "False"}]
        pod = await client.patch(
            Pod,
            "web",
            {"status": {"conditions": conditions}},
            "default",
            patch_type=PatchType.STRATEGIC,
            subresource="status",
        )
    assert {condition.type for condition in pod.status.conditions} == {"PodScheduled", "Ready"}


async def test_default_and_kube_system_namespaces_exist(client: ObjectsClient) -> None:
    names = {ns.metadata.name for ns in (await client.list(KubernetesNamespace)).items}
    assert {"default", "kube-system"} <= names

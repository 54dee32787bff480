"""The node agent process against an in-memory API server: registration, pods, adoption, cleanup."""

import asyncio
import json
import resource
import signal
import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import datetime
from pathlib import Path
from typing import Any

import grpc
import pytest

from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import ConfigMap, Event, Node, Pod
from pybernetes.component.ids import SystemIds
from pybernetes.machinery.errors import NotFound
from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc
from pybernetes.services.nodeagent.config import Config
from pybernetes.testing.ports import free_port
from tests.support.builders import pod_tree
from tests.support.forked import Forked
from tests.support.object_store import ObjectRef
from tests.support.objects import FakeObjects
from tests.support.one_node import leaked_resources
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("root")

NODE_IP = "10.81.1.1"
ADDRESSES = 29
"""The number of pod IPs in the node's pod CIDR."""
CALL_S = 10.0


class Agent:
    """A node agent process that can be stopped and restarted."""

    def __init__(self, api: FakeObjects, directory: Path) -> None:
        self.api = api
        self._directory = directory
        self.target = f"{NODE_IP}:{free_port()}"
        self.config = Config(
            data_dir=directory / "node", bridge=f"pybt{uuid.uuid4().hex[:6]}", runtime="process"
        )
        self._flags = (
            "--node-name=node-1",
            f"--data-dir={self.config.data_dir}",
            f"--bridge={self.config.bridge}",
            "--runtime=process",
            "--images=never",
            f"--node-ip={NODE_IP}",
            "--pod-cidr=10.81.1.0/27",
            "--cluster-cidr=10.81.0.0/16",
            "--service-cidr=10.80.0.0/16",
            "--dns-address=10.80.0.10",
            f"--apiserver={api.target}",
            f"--listen={self.target}",
            "--heartbeat-s=0.5",
        )
        self._process: Forked | None = None

    def start(self, *more: str) -> Forked:
        log = self._directory / "agent.log"
        self._process = Forked("pybernetes-nodeagent", (*self._flags, *more), log)
        return self._process

    @property
    def pid(self) -> int:
        return self._process.pid

    async def restart(self) -> None:
        """Start the agent again and wait until it renews its Lease."""
        before = self.renew_time()
        self.start()
        await eventually(lambda: self.renew_time() != before)

    def renew_time(self) -> datetime | None:
        return self.api.get(Lease, "node-1", "kube-node-lease").spec.renew_time

    async def end(self, number: int) -> None:
        if self._process is not None and self._process.returncode is None:
            self._process.send_signal(number)
            await asyncio.to_thread(self._process.wait)

    def run(
        self, name: str, command: list[str], restart_policy: str = "Always", **container: Any
    ) -> None:
        each = {"name": "main", "image": "app", "command": command} | container
        manifest = pod_tree(
            name,
            node="node-1",
            restartPolicy=restart_policy,
            terminationGracePeriodSeconds=1,
            containers=[each],
        )
        self.api.put(Pod, manifest)

    def pod(self, name: str = "web") -> Pod:
        return self.api.get(Pod, name, "default")

    def ready(self, name: str = "web") -> bool:
        return {"Ready": "True"}.items() <= {
            each.type: each.status for each in self.pod(name).status.conditions
        }.items()

    def is_gone(self, name: str = "web") -> bool:
        try:
            self.pod(name)
        except NotFound:
            return True
        return False

    @asynccontextmanager
    async def stub(self) -> AsyncIterator[Any]:
        async with grpc.aio.insecure_channel(self.target) as channel:
            yield pb_grpc.NodeAgentStub(channel)

    async def log(self, name: str = "web", **options: Any) -> bytes:
        ref = pb.ContainerRef(namespace="default", pod=name, container="main")
        async with self.stub() as stub:
            call = stub.Logs(pb.LogsRequest(container=ref, **options), timeout=CALL_S)
            return b"".join([chunk.data async for chunk in call])


@pytest.fixture
async def agent(tmp_path: Path) -> AsyncIterator[Agent]:
    async with FakeObjects(ids=SystemIds()) as api:
        node_agent = Agent(api, tmp_path)
        node_agent.start()
        try:
            yield node_agent
        finally:
            await node_agent.end(signal.SIGTERM)
            cleanup = node_agent.start("--cleanup")
            assert await asyncio.to_thread(cleanup.wait) == 0, (tmp_path / "agent.log").read_text()


SLEEP = ["sh", "-c", "echo hello; exec sleep 1000"]


async def test_node_registers_and_renews_its_lease(agent: Agent) -> None:
    await eventually(lambda: bool(agent.api.list(Lease, "kube-node-lease")))
    await eventually(lambda: bool(agent.api.get(Node, "node-1").status.conditions))
    node = agent.api.get(Node, "node-1")
    assert {"Ready": "True"}.items() <= {
        each.type: each.status for each in node.status.conditions
    }.items()
    assert f"{NODE_IP}:{node.status.daemon_endpoints.kubelet_endpoint.port}" == agent.target
    first = agent.renew_time()
    await eventually(lambda: agent.renew_time() != first)


async def test_pod_runs_logs_and_is_deleted(agent: Agent) -> None:
    agent.run("web", SLEEP)
    await eventually(agent.ready)
    assert agent.pod().status.pod_ip.startswith("10.81.1.")
    assert await agent.log(follow=False) == b"hello\n"
    agent.api.store.delete(ObjectRef("", "pods", "default", "web"), {})
    await eventually(agent.is_gone)
    messages = {each.message for each in agent.api.list(Event)}
    assert {"Container created", "Container started"} <= messages


@pytest.mark.invariant
async def test_restart_after_sigkill_adopts_running_pods(agent: Agent) -> None:
    agent.run("web", SLEEP)
    await eventually(agent.ready)
    before = agent.pod().status
    await agent.end(signal.SIGKILL)
    await agent.restart()
    agent.run("next", SLEEP)
    await eventually(lambda: agent.ready("next"))
    after = agent.pod().status
    assert after.container_statuses == before.container_statuses
    assert after.pod_ip == before.pod_ip != agent.pod("next").status.pod_ip


@pytest.mark.invariant
async def test_rapid_pod_churn_leaks_no_resources(agent: Agent) -> None:
    agent.run("steady", SLEEP)
    await eventually(lambda: agent.ready("steady"))
    steady = set(leaked_resources(agent.config))
    for wave, lifetime_s in enumerate((0.05, 0.1, 0.05, 0.1)):
        names = [f"wave-{wave}-{number}" for number in range(ADDRESSES - 1)]
        for name in names:
            agent.run(name, SLEEP)
        await asyncio.sleep(lifetime_s)
        if is_killed := wave == 1:
            await agent.end(signal.SIGKILL)
        for name in names:
            ref = ObjectRef("", "pods", "default", name)
            agent.api.store.delete(ref, {"gracePeriodSeconds": wave % 2})
        if is_killed:
            await agent.restart()
    await eventually(lambda: len(agent.api.list(Pod)) == 1)
    await eventually(lambda: set(leaked_resources(agent.config)) - steady, set())
    names = [f"last-{number}" for number in range(ADDRESSES - 1)]
    for name in names:
        agent.run(name, SLEEP)
    await eventually(lambda: all(map(agent.ready, names)))


async def test_completed_pods_release_their_ips(agent: Agent) -> None:
    names = [f"done-{number}" for number in range(ADDRESSES)]
    for name in names:
        agent.run(name, ["sh", "-c", "echo done"], restart_policy="Never")
    await eventually(lambda: {agent.pod(name).status.phase for name in names} == {"Succeeded"})
    assert all(agent.pod(name).status.pod_ip for name in names)
    agent.run("next", SLEEP)
    await eventually(lambda: agent.ready("next"))
    assert await agent.log(names[0]) == b"done\n"


async def test_exited_container_is_restarted(agent: Agent) -> None:
    agent.run("web", ["sh", "-c", "cat /proc/sys/kernel/random/uuid; exit 1"])
    await eventually(
        lambda: any(s.restart_count == 1 for s in agent.pod().status.container_statuses)
    )

    def is_backing_off() -> bool:
        [each] = agent.pod().status.container_statuses
        return each.state.waiting is not None and each.state.waiting.reason == "CrashLoopBackOff"

    await eventually(is_backing_off)
    last_crash = await agent.log()
    assert last_crash
    assert await agent.log(previous=True) == last_crash


async def test_probe_failure_without_output_emits_an_event(agent: Agent) -> None:
    agent.run("web", SLEEP, readinessProbe={"exec": {"command": ["false"]}, "timeoutSeconds": 20})

    def messages() -> set[str]:
        return {
            event.message.strip() for event in agent.api.list(Event) if event.reason == "Unhealthy"
        }

    await eventually(lambda: bool(messages()))
    assert messages() == {"Readiness probe failed:"}


async def test_missing_configmap_is_reported_until_it_is_created(agent: Agent) -> None:
    agent.run("web", SLEEP, envFrom=[{"configMapRef": {"name": "settings"}}])

    def has_config_error() -> bool:
        statuses = agent.pod().status.container_statuses
        waiting = statuses[0].state.waiting if statuses else None
        return waiting is not None and waiting.reason == "CreateContainerConfigError"

    await eventually(has_config_error)
    waiting = agent.pod().status.container_statuses[0].state.waiting
    assert waiting is not None
    assert waiting.message == 'configmap "settings" not found'
    agent.api.put(ConfigMap, {"metadata": {"name": "settings"}, "data": {"A": "b"}}, "default")
    await eventually(agent.ready)


async def test_exec_streams_stdin_stdout_stderr_and_the_exit_code(agent: Agent) -> None:
    agent.run("web", SLEEP)
    await eventually(agent.ready)
    ref = pb.ContainerRef(namespace="default", pod="web", container="main")

    async def requests() -> AsyncIterator[pb.ExecInput]:
        command = ["sh", "-c", "cat; echo bad >&2; exit 7"]
        start = pb.ExecStart(container=ref, command=command, stdin=True, stdout=True, stderr=True)
        yield pb.ExecInput(start=start)
        yield pb.ExecInput(stdin=b"abc\n")
        yield pb.ExecInput(stdin_closed=True)

    async with agent.stub() as stub:
        responses = [each async for each in stub.Exec(requests(), timeout=CALL_S)]
    assert b"".join(each.stdout for each in responses) == b"abc\n"
    assert b"".join(each.stderr for each in responses) == b"bad\n"
    assert responses[-1].exit.code == 7


async def test_tail_lines_is_exact_on_a_growing_log(agent: Agent) -> None:
    agent.run("web", ["python3", "-c", "while True: print('again', flush=True)"])
    await eventually(agent.ready)
    assert await agent.log(follow=True, limit_bytes=1) == b"a"
    for tail in (1, 2, 0, 1, 3, 1):
        output = await agent.log(tail_lines=tail, timestamps=True)
        assert [line.split()[1] for line in output.splitlines()] == [b"again"] * tail


async def test_logs_of_an_unknown_pod_return_not_found(agent: Agent) -> None:
    agent.run("web", SLEEP)
    await eventually(agent.ready)
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await agent.log("other")
    assert caught.value.code() is grpc.StatusCode.NOT_FOUND


async def test_running_out_of_descriptors_harms_neither_the_agent_nor_its_pods(
    agent: Agent, tmp_path: Path
) -> None:
    probe = {"exec": {"command": ["true"]}, "periodSeconds": 1, "failureThreshold": 1}
    agent.run("web", SLEEP, livenessProbe=probe, readinessProbe=probe)
    await eventually(agent.ready)
    before = agent.pod().status
    pid = agent.pid
    soft, hard = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (3, hard))
    agent.run("next", SLEEP, lifecycle={"postStart": {"exec": {"command": ["true"]}}})

    def warned() -> set[tuple[str, str]]:
        events = agent.api.list(Event)
        return {
            (each.involved_object.name, each.reason)
            for each in events
            if "Too many open files" in each.message
        }

    await eventually(lambda: warned() >= {("web", "Unhealthy"), ("next", "FailedSync")})
    renewed = agent.renew_time()
    await eventually(lambda: agent.renew_time() != renewed)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (soft, hard))
    await eventually(lambda: agent.ready("next"))
    assert agent.pod().status == before
    assert "Traceback" not in (tmp_path / "agent.log").read_text()


async def test_the_cgroup_of_a_pod_is_resized_before_its_status(agent: Agent) -> None:
    main = {"name": "main", "image": "app", "command": SLEEP}
    spec = {"containers": [main], "resources": {"requests": {"cpu": "100m"}}}
    agent.api.put(Pod, pod_tree("web", node="node-1", terminationGracePeriodSeconds=0, **spec))
    await eventually(agent.ready)
    [run] = (agent.config.data_dir / "pods").glob("*/containers/main/0/spec.json")
    groups = [Path(each).parents[1] for each in json.loads(run.read_text())["cgroups"]]
    files = [each / name for each in groups for name in ("cpu.shares", "cpu.weight")]
    weight = next(each for each in files if each.exists())
    before = int(weight.read_text())
    patch = {"spec": {"resources": {"requests": {"cpu": "500m"}}}}
    agent.api.store.patch(ObjectRef("", "pods", "default", "web"), patch, "strategic", "")
    await eventually(lambda: agent.pod().status.resources.requests == {"cpu": "500m"})
    assert int(weight.read_text()) > before

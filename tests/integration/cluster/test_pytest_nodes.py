"""`pyb.nodes` on fake and simulated nodes, and how faults show in `status` and `why`."""

import asyncio
import json
from collections.abc import Iterator
from typing import Any

import pytest

from pybernetes.api.core_v1 import ContainerStatus, Node, Pod
from pybernetes.api.metrics_v1beta1 import NodeMetrics, PodMetrics
from pybernetes.cluster.spec import ClusterError
from pybernetes.component import fault_directory
from pybernetes.machinery.errors import ApiError
from pybernetes.pytest import Cluster, Clusters, Pyb
from pybernetes.services.nodeagent.simulated.faults import BOOTS_FILE
from pybernetes.services.nodeagent.simulated.pods import SINGLE_RELISTS_MAX
from tests.support.local_cluster import PYBERNETES, attempt

pytest_plugins = "pytester"

FAKE = "node-2"
SIMULATED = "simulated-1"
RESTARTS = "jsonpath={.status.containerStatuses[0].restartCount}="
LAYOUT: dict[str, Any] = {"runtime": "fake", "nodes": 2, "simulated_nodes": 2}

on_both_kinds = pytest.mark.parametrize("node", [FAKE, SIMULATED])


@pytest.fixture(scope="module")
def in_process(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(**LAYOUT) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def in_processes(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory.in_processes(**LAYOUT) as cluster:
        yield cluster


@pytest.fixture(params=["in_process", "in_processes"])
def pyb(request: pytest.FixtureRequest) -> Iterator[Pyb]:
    with request.getfixturevalue(request.param).namespace() as namespace:
        yield namespace


def start_pod(pyb: Pyb, name: str, node: str, **spec: Any) -> None:
    spec |= {"nodeName": node, "containers": [{"name": "main", "image": "any"}]}
    pyb.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
    pyb.wait(Pod, name, "Ready")


def container(pyb: Pyb, pod: str) -> ContainerStatus:
    return pyb.get(Pod, pod).status.container_statuses[0]


def boot_id(pyb: Pyb, node: str) -> str:
    return pyb.get(Node, node).status.node_info.boot_id


@pytest.mark.quick
@pytest.mark.sampled
@on_both_kinds
def test_each_stop_is_one_reboot_however_short_it_is(pyb: Pyb, node: str) -> None:
    start_pod(pyb, "web", node)
    start_pod(pyb, "once", node, restartPolicy="Never")
    start_pod(pyb, "elsewhere", "simulated-2")
    for reboots in (1, 2, 3):
        first_boot = boot_id(pyb, node)
        pyb.nodes.stop(node).heal()
        pyb.wait(Node, node, lambda found, old=first_boot: found.status.node_info.boot_id != old)
        pyb.settle()
        web = container(pyb, "web")
        assert web.last_state.terminated is not None
        assert (web.restart_count, web.last_state.terminated.exit_code) == (reboots, 255)
        assert web.state.running is not None
    assert pyb.get(Pod, "once").status.phase == "Failed"
    assert container(pyb, "elsewhere").restart_count == 0


@on_both_kinds
def test_a_paused_node_finishes_no_deletion_and_then_continues(pyb: Pyb, node: str) -> None:
    start_pod(pyb, "web", node)
    start_pod(pyb, "old", node)
    before = container(pyb, "web"), boot_id(pyb, node)
    with pyb.nodes.pause(selector={"kubernetes.io/hostname": node}) as fault:
        assert fault.names == [node]
        pyb.delete("pod", "old")
        pyb.settle()
        assert pyb.get(Pod, "old").metadata.deletion_timestamp is not None
    pyb.wait(Pod, "old", "delete")
    pyb.settle()
    assert (container(pyb, "web"), boot_id(pyb, node)) == before


@pytest.mark.parametrize(("node", "process"), [(FAKE, FAKE), (SIMULATED, "simulated")])
def test_a_stop_outlasts_the_agent_and_restarts_each_container_once(
    in_processes: Cluster, node: str, process: str
) -> None:
    with in_processes.namespace() as pyb:
        start_pod(pyb, "web", node)
        with pyb.nodes.stop(node):
            in_processes.kill(process)
            pyb.settle()
            assert container(pyb, "web").restart_count == 0
            in_processes.kill(process)
        pyb.wait(Pod, "web", f"{RESTARTS}1")
        in_processes.kill(process)
        pyb.settle()
        assert container(pyb, "web").restart_count == 1


@on_both_kinds
def test_a_node_that_is_deleted_while_it_is_stopped_returns(in_process: Cluster, node: str) -> None:
    with in_process.namespace() as pyb:
        start_pod(pyb, "old", node)
        with pyb.nodes.stop(node):
            pyb.delete("node", node)
            pyb.settle()
            assert node not in {found.metadata.name for found in pyb.list(Node)}
        pyb.wait(Node, node, "Ready")
        start_pod(pyb, "new", node)
        ips = [pod.status.pod_ip for pod in pyb.list(Pod)]
        assert len(set(ips)) == len(ips)


def test_a_simulated_node_stops_although_its_boot_cannot_be_recorded(pyb_factory: Clusters) -> None:
    with pyb_factory(**LAYOUT) as cluster, cluster.namespace() as pyb:
        start_pod(pyb, "web", SIMULATED)
        boots_file = cluster.spec.faults / BOOTS_FILE
        boots_file.unlink(missing_ok=True)
        boots_file.mkdir()
        pyb.nodes.stop(SIMULATED).heal()
        boots_file.rmdir()
        pyb.wait(Pod, "web", f"{RESTARTS}1")


def test_the_pods_of_many_simulated_nodes_restart_after_one_stop(pyb_factory: Clusters) -> None:
    names = [f"simulated-{index + 1}" for index in range(SINGLE_RELISTS_MAX + 2)]
    with pyb_factory(simulated_nodes=len(names)) as cluster, cluster.namespace() as pyb:
        for name in names:
            start_pod(pyb, name, name)
        pyb.nodes.stop(*names).heal()
        pyb.settle()
        assert [container(pyb, name).restart_count for name in names] == [1] * len(names)


def test_init_containers_of_a_fake_pod_run_again_after_a_reboot(in_process: Cluster) -> None:
    with in_process.namespace() as pyb:
        start_pod(pyb, "web", FAKE, initContainers=[{"name": "init", "image": "any"}])
        pyb.nodes.stop(FAKE).heal()
        pod = pyb.wait(Pod, "web", f"{RESTARTS}1")
        assert pod.status.init_container_statuses[0].restart_count == 1


def test_a_down_simulated_node_has_no_metrics(in_process: Cluster) -> None:
    with in_process.namespace() as pyb:
        start_pod(pyb, "down", SIMULATED)
        start_pod(pyb, "up", "simulated-2")
        with pyb.nodes.pause(SIMULATED):
            assert [pod.metadata.name for pod in pyb.list(PodMetrics)] == ["up"]
            assert SIMULATED not in {node.metadata.name for node in pyb.list(NodeMetrics)}
        assert len(pyb.list(PodMetrics)) == 2


def test_a_down_simulated_node_deletes_its_volume_once_it_is_healed(in_process: Cluster) -> None:
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    pvc = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}}
    spec = {
        "nodeSelector": {"kubernetes.io/hostname": SIMULATED},
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        "containers": [{"name": "main", "image": "any"}],
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "db"}, "spec": spec}
    with in_process.namespace() as pyb:
        pyb.apply(pvc | {"spec": claim}, pod)
        pyb.wait(Pod, "db", "Ready")
        pyb.delete("pod", "db")
        pyb.settle()
        with pyb.nodes.stop(SIMULATED):
            pyb.delete("pvc", "data")
            pyb.settle()
            (volume,) = pyb.list("pv")
        pyb.wait("pv", volume["metadata"]["name"], "delete")


def test_a_node_annotated_as_unreachable_serves_no_logs(in_process: Cluster) -> None:
    def annotate(value: str | None) -> None:
        annotations = {"simulated.pybernetes.io/fails": value}
        pyb.patch("node", SIMULATED, {"metadata": {"annotations": annotations}})
        pyb.settle()

    with in_process.namespace() as pyb:
        start_pod(pyb, "web", SIMULATED)
        annotate("Unreachable")
        with pytest.raises(ApiError, match="is unreachable"):
            pyb.logs("web")
        annotate(None)
        assert "is simulated" in pyb.logs("web")


def test_pods_of_down_nodes_are_evicted_after_a_jump_of_the_clock(pyb_factory: Clusters) -> None:
    tolerations = [{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 3600}]
    with pyb_factory(**LAYOUT) as cluster, cluster.namespace() as pyb:
        for node in (FAKE, SIMULATED):
            start_pod(pyb, node, node, tolerations=tolerations)
        with pyb.nodes.stop(FAKE, SIMULATED) as fault:
            for node in fault.names:
                pyb.wait(Node, node, lambda found: len(found.spec.taints) == 2, timeout_s=90)
            pyb.clock.advance("1h1s")
            for node in fault.names:
                pyb.wait(Pod, node, lambda pod: pod.metadata.deletion_timestamp, timeout_s=90)
            with pytest.raises(ClusterError, match="snapshot: cannot hold a node fault"):
                pyb.snapshot()
        for node in fault.names:
            pyb.wait(Pod, node, "delete")


def test_a_copy_of_a_rebooted_cluster_restarts_nothing(pyb_factory: Clusters) -> None:
    with pyb_factory(**LAYOUT) as cluster:
        pyb = cluster.namespace()
        for node in (FAKE, SIMULATED):
            start_pod(pyb, node, node)
            pyb.nodes.stop(node).heal()
            pyb.wait(Pod, node, f"{RESTARTS}1")
        snapshot = pyb.snapshot()
    for _ in range(2):  # the second copy must not inherit the fault of the first
        with pyb_factory.restore(snapshot) as copy:
            pyb = copy.in_namespace(snapshot.namespace)
            assert [container(pyb, node).restart_count for node in (FAKE, SIMULATED)] == [1, 1]
            pyb.nodes.stop(FAKE, SIMULATED)
    pyb_factory.stop_idle()


def test_the_verbs_work_in_an_event_loop(in_process: Cluster) -> None:
    async def isolate(pyb: Pyb) -> None:
        async with await pyb.aio.nodes.isolate(f"node/{FAKE}", from_="control-plane") as fault:
            assert fault.names == [FAKE]
            await pyb.aio.nodes.pause(SIMULATED)
        assert await pyb.aio.nodes.heal() == [SIMULATED]

    with in_process.namespace() as pyb:
        asyncio.run(isolate(pyb))


def test_a_block_ends_only_its_own_fault(in_process: Cluster) -> None:
    def states() -> list[str]:
        return [fault.state for fault in fault_directory.read(in_process.spec.faults).faults]

    with in_process.nodes.isolate(FAKE, from_="control-plane"):
        with in_process.nodes.pause(FAKE), in_process.nodes.isolate(FAKE, from_="control-plane"):
            assert states() == ["isolated from the control plane", "paused"]
        assert states() == ["isolated from the control plane"]
    assert states() == []


def test_impossible_faults_are_refused(in_process: Cluster, pyb_factory: Clusters) -> None:
    nodes = in_process.nodes
    with pytest.raises(ClusterError, match="no network to cut: simulated-1; pause them"):
        nodes.isolate(SIMULATED)
    with pytest.raises(ClusterError, match="no network to cut: simulated-1"):
        nodes.isolate(FAKE, from_=[SIMULATED])
    with pytest.raises(ClusterError, match='there is no node "node-9"'):
        nodes.stop("node-9")
    with pytest.raises(ValueError, match='pass labels as selector="zone=b"'):
        nodes.stop("zone=b")
    with pytest.raises(ValueError, match="from_: Invalid value"):
        nodes.isolate(FAKE, from_=[])
    assert nodes.heal() == []
    with (
        pyb_factory(images="never") as real,
        pytest.raises(ClusterError, match="remove full=False"),
    ):
        real.nodes.pause("node-1")


def test_status_and_why_name_a_fault_first(in_processes: Cluster) -> None:
    assert in_processes.spec is not None
    flag = f"--data-dir={in_processes.spec.data_dir}"
    heal = f"pybernetes node heal --data-dir {in_processes.spec.data_dir} {FAKE}"
    with in_processes.namespace() as pyb:
        start_pod(pyb, "web", FAKE)
        with pyb.nodes.stop(FAKE):
            status = attempt(PYBERNETES, "status", flag)
            first_line = status.stdout.splitlines()[0]
            assert status.returncode == 1
            assert first_line.startswith("Fault: node-2 is stopped")
            assert first_line.endswith(heal)
            document = json.loads(attempt(PYBERNETES, "status", "--json", flag).stdout)
            states = {row["name"]: row["state"] for row in document["processes"]}
            assert (states[FAKE], document["faults"][0]["nodes"]) == ("powered-off", [FAKE])
            for subject in ([], ["pod/web", "-n", pyb.namespace], ["node/node-1"]):
                why = attempt(PYBERNETES, "why", *subject, flag).stdout
                assert why.startswith("ERROR NodeFault: node-2 is stopped.")
                assert (why.count("Next:"), why.count(heal)) == (1, 1)


INNER_TESTS = """
import pytest
from pybernetes.component.fault_directory import read

def faulty(pyb):
    return {name for fault in read(pyb.cluster.spec.faults).faults for name in fault.nodes}

def test_fails_during_a_fault(pyb):
    pyb.apply('{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec":'
              ' {"nodeName": "node-2", "containers": [{"name": "a", "image": "any"}]}}')
    pyb.wait("pod/web", "Ready")
    pyb.nodes.pause("simulated-1").heal()
    pyb.nodes.stop("node-2")
    pyb.wait("node/node-2", lambda node: len(node["spec"]["taints"]) == 2, timeout_s=90)
    taint = {"key": "node.kubernetes.io/out-of-service", "effect": "NoSchedule"}
    pyb.patch("node", "node-2", [{"op": "add", "path": "/spec/taints/-", "value": taint}])
    pyb.wait("pod/web", "delete", timeout_s=1)

def test_finds_the_node_usable(pyb):
    assert not pyb.wait("node/node-2", "Ready", timeout_s=1)["spec"].get("taints")
    assert faulty(pyb) == {"simulated-2"}

class TestWithFixture:
    @pytest.fixture(scope="class", autouse=True)
    def paused(self, pyb_cluster):
        pyb_cluster.nodes.pause("node-2")

    @pytest.mark.parametrize("turn", [1, 2])
    def test_has_the_fault_of_its_fixture(self, pyb, turn):
        assert faulty(pyb) == {"node-2", "simulated-2"}
        pyb.nodes.pause("simulated-1")

def test_finds_only_the_fault_of_the_owner(pyb):
    assert faulty(pyb) == {"simulated-2"}
"""


def test_teardown_heals_the_faults_of_tests_and_fixtures_but_no_others(
    pytester: pytest.Pytester, in_processes: Cluster
) -> None:
    pytester.makepyfile(INNER_TESTS)
    with in_processes.nodes.pause("simulated-2"):
        result = pytester.runpytest_subprocess(f"--pyb-kubeconfig={in_processes.kubeconfig}")
    result.assert_outcomes(passed=4, failed=1)
    result.stdout.fnmatch_lines(
        [
            "*Next: End the fault: pybernetes node heal --data-dir * node-2",
            "*- pybernetes -*",
            "Fault: node-2 is stopped since *. To end it: pybernetes node heal *node-2",
            "Fault, healed before this report: simulated-1 is paused at *",
        ]
    )

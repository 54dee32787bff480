"""Clusters that emulate an older Kubernetes version: components, upgrades, backups and pytest."""

import json
import re
from pathlib import Path

import pytest

from tests.support.local_cluster import PYBERNETES, LocalCluster, failing, run
from tests.support.waiting import until

pytest_plugins = "pytester"

GATES = "InPlacePodVerticalScaling=false"
NODE_VERSIONS = ("get", "nodes", "-o=jsonpath={.items[*].status.nodeInfo.kubeletVersion}")
ABSENT = re.compile("resource(claim|slice)|deviceclass|servicecidr|ipaddress|attributesclass", re.I)


def up(cluster: LocalCluster, *flags: str) -> None:
    cluster.up(*flags)
    cluster.settle()


def refusal(cluster: LocalCluster, *flags: str) -> str:
    before = (cluster.data_dir / "cluster.json").read_bytes()
    message = failing(*map(str, cluster.up_command[1:]), *flags)
    assert (cluster.data_dir / "cluster.json").read_bytes() == before
    return message


def objects(cluster: LocalCluster) -> list[tuple[str, str | None, object]]:
    items = cluster.kubectl_json("get", "deployments,replicasets,services")["items"]
    return [
        (each["metadata"]["uid"], each["spec"].get("clusterIP"), each["status"].get("loadBalancer"))
        for each in items
    ]


@pytest.mark.invariant
def test_a_version_is_kept_raised_and_restored_but_never_lowered(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path / "c", runtime="fake", simulated_nodes=1)
    directory = f"--data-dir={cluster.data_dir}"
    archive = tmp_path / "1.31.tar.gz"
    assert "1.31 to 1.37" in failing("up", directory, "--kubernetes-version=1.30")
    assert not cluster.data_dir.exists()
    up(cluster, "--kubernetes-version=v1.31.4", f"--feature-gates={GATES}", "--max-nodes=2")
    try:
        cluster.kubectl("create", "deployment", "web", "--image=none", "--replicas=2")
        cluster.kubectl("create", "service", "loadbalancer", "web", "--tcp=80")
        cluster.kubectl("rollout", "status", "deployment/web", "--timeout=60s")
        cluster.settle()
        before = objects(cluster)
        assert cluster.kubectl_json("get", "service/web")["status"]["loadBalancer"]["ingress"]
        logs = [each.read_text() for each in cluster.spec.logs.iterdir()]
        assert [line for log in logs for line in log.splitlines() if ABSENT.search(line)] == []
        run(PYBERNETES, "backup", directory, archive)
        assert "run `pybernetes down --data-dir " in refusal(cluster, "--kubernetes-version=1.34")
        cluster.down()
        up(cluster)
        assert f"Kubernetes:   1.31 ({GATES})\n" in run(PYBERNETES, "status", directory)
        assert cluster.kubectl(*NODE_VERSIONS) == "v1.31.0 v1.31.0"

        cluster.down()
        up(cluster, "--kubernetes-version=1.34", "--feature-gates=")
        assert (cluster.kubectl(*NODE_VERSIONS), objects(cluster)) == ("v1.34.0 v1.34.0", before)
        cluster.down()
        assert "cannot be downgraded" in refusal(cluster, "--kubernetes-version=1.33")
        assert "1.31 to 1.37" in refusal(cluster, "--kubernetes-version=1.38")

        run(PYBERNETES, "restore", directory, archive)
        status = json.loads(run(PYBERNETES, "status", directory, "--json"))
        assert (status["kubernetes_version"], status["feature_gates"]) == ("1.31", GATES)
        assert objects(cluster) == before
    finally:
        cluster.down(purge=True)


def load_balancer(name: str, address: str = "") -> str:
    spec = {"type": "LoadBalancer", "ports": [{"port": 80}], "loadBalancerIP": address}
    return json.dumps(
        {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}
    )


@pytest.mark.pybernetes(kubernetes_version="1.32", runtime="fake")
def test_load_balancers_get_distinct_addresses_without_ip_address_objects(pyb) -> None:
    def holders() -> list[str]:
        pyb.settle()
        services = pyb.list("services")
        return [each["metadata"]["name"] for each in services if each["status"]["loadBalancer"]]

    address = pyb.cluster.spec.load_balancer_range.replace(".0/20", ".7")
    pyb.apply("\n---\n".join(load_balancer(f"web-{i}", address) for i in range(8)))
    (first,) = holders()
    pyb.delete("service", first)
    (second,) = holders()
    status = pyb.get("service", second)["status"]["loadBalancer"]
    assert (second != first, status["ingress"][0]["ip"]) == (True, address)


@pytest.mark.pybernetes(kubernetes_version="1.31", runtime="fake")
def test_a_node_does_not_keep_writing_fields_that_the_api_drops(pyb) -> None:
    leases = pyb.cluster.in_namespace("kube-node-lease")

    def lease() -> str:
        return leases.get("lease", "node-1")["spec"]["renewTime"]

    def after_a_heartbeat() -> dict[str, object]:
        before = lease()
        until(lambda: lease() != before)
        return pyb.get("node", "node-1")["status"]

    first = after_a_heartbeat()
    assert ("features" in first, after_a_heartbeat()) == (False, first)


ON_SEVERAL_VERSIONS = """
import pytest

GATES = {"InPlacePodVerticalScaling": True}
SHARED = set()


def version(pyb):
    return pyb.list("nodes")[0]["status"]["nodeInfo"]["kubeletVersion"][1:5]


@pytest.fixture(scope="session")
def installed(pyb_factory):
    with pyb_factory(runtime="fake") as cluster, cluster.namespace() as pyb:
        return pyb.snapshot()


def test_shared(pyb, request):
    assert request.node.name.endswith(f"[{version(pyb)}]")
    SHARED.add(pyb.cluster.kubeconfig)


@pytest.mark.pybernetes(kubernetes_version="1.33", feature_gates=GATES)
def test_pinned(pyb):
    assert version(pyb) == "1.33"
    assert pyb.cluster.spec.feature_gates == "InPlacePodVerticalScaling=true"


@pytest.mark.pybernetes(snapshot="installed")
def test_snapshot(pyb, request):
    assert request.node.name.endswith(f"[{version(pyb)}]")


def test_shared_cluster_is_reused(pyb_cluster):
    assert pyb_cluster.kubeconfig in SHARED


def test_without_a_cluster():
    pass
"""


def test_pytest_repeats_cluster_tests_for_each_version(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(test_it=ON_SEVERAL_VERSIONS)
    result = pytester.runpytest_subprocess("-pno:asyncio", "--pyb-kubernetes-version=1.31,latest")
    result.assert_outcomes(passed=8)


@pytest.mark.parametrize(
    ("flags", "cause"),
    [
        (["--pyb-kubernetes-version=1.31,1.3"], "*Kubernetes 1.3 is not supported*"),
        (["--pyb-kubernetes-version=1.31", "--pyb-kubeconfig=file"], "*the running cluster*"),
    ],
)
def test_pytest_refuses_a_version_that_it_cannot_use(
    pytester: pytest.Pytester, flags: list[str], cause: str
) -> None:
    pytester.runpytest("-pno:asyncio", *flags).stderr.fnmatch_lines([cause])

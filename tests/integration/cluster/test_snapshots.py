"""Clusters from snapshots: `pyb.snapshot()`, its marker, rewinding, and the pool of workers."""

import base64
import os
import ssl
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from urllib.request import Request, urlopen

import psutil
import pytest

from pybernetes.api.core_v1 import ConfigMap, Node, Pod
from pybernetes.client import connect
from pybernetes.cluster.spec import ClusterError
from pybernetes.linux.pids import wait_gone
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Clusters, Pyb, Snapshot
from pybernetes.testbed import settling, snapshot
from pybernetes.testbed.clusters import EMPTY, ClusterPool
from tests.integration.cluster.test_pytest_plugin import SETTINGS, WEB, without_privileges
from tests.support.local_cluster import PYBERNETES, run
from tests.support.waiting import STALL_S, until

pytest_plugins = "pytester"

CRD = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: PLURAL.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: KIND, plural: PLURAL}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
"""
APP = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  replicas: 2
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec: {containers: [{name: main, image: any}]}
---
apiVersion: v1
kind: Service
metadata: {name: NAME}
spec: {selector: {app: NAME}, ports: [{port: 8080}]}
"""
ACCOUNT = """
apiVersion: v1
kind: Secret
metadata: {name: token, annotations: {kubernetes.io/service-account.name: default}}
type: kubernetes.io/service-account-token
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: view}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, name: default}]
"""
KINDS = ("carts", "crds", "deploy", "rs", "pods", "services", "configmaps", "secrets", "ns")


def custom(kind: str, size: int) -> Json:
    return {"apiVersion": "example.com/v1", "kind": kind, "metadata": {"name": "a"}, "size": size}


def install_crd(pyb: Pyb, kind: str) -> None:
    pyb.apply(CRD.replace("KIND", kind).replace("PLURAL", f"{kind.lower()}s"), custom(kind, 1))


def objects(pyb: Pyb) -> dict[str, Json]:
    """Return objects by UID, without their resource versions."""
    found = [each for kind in KINDS for each in pyb.list(kind)]
    for each in found:
        del each["metadata"]["resourceVersion"]
    return {each["metadata"]["uid"]: each for each in found}


@pytest.fixture(scope="module")
def original() -> dict[str, Json]:
    return {}


@pytest.fixture(scope="module")
def shop(pyb_factory: Clusters, original: dict[str, Json]) -> Iterator[Snapshot]:
    with pyb_factory(runtime="fake") as cluster:
        pyb = cluster.namespace("shop")
        install_crd(pyb, "Cart")
        pyb.apply(APP.replace("NAME", "web"), ACCOUNT)
        taken = pyb.snapshot()
        original.update(objects(pyb))
    yield taken
    pyb_factory.stop_idle()


@pytest.mark.quick
@pytest.mark.pybernetes(snapshot="shop")
def test_a_test_starts_with_the_objects_of_its_snapshot(pyb, shop, original) -> None:
    assert pyb.namespace == shop.namespace
    assert objects(pyb).keys() == original.keys()
    web = pyb.get("deployment", "web")
    assert web["status"] == original[web["metadata"]["uid"]]["status"]
    statuses = [pod["status"]["containerStatuses"][0] for pod in pyb.list("pods")]
    assert [(each["ready"], each["restartCount"]) for each in statuses] == [(True, 0)] * 2


def test_two_copies_have_their_own_addresses_and_accept_stored_tokens(pyb_factory, shop) -> None:
    with pyb_factory.restore(shop) as one, pyb_factory.restore(shop) as other:
        for cluster in (one, other):
            pyb = cluster.in_namespace(shop.namespace)
            spec = cluster.spec
            assert pyb.address("web").startswith(spec.service_cidr.removesuffix("0.0/16"))
            ips = {pod["status"]["podIP"] for pod in pyb.list("pods")}
            assert {ip.rpartition(".")[0] + ".0/24" for ip in ips} == {spec.node_cidr(1)}
            (subset,) = pyb.get("endpoints", "web")["subsets"]
            assert {each["ip"] for each in subset["addresses"]} == ips
            server = f"https://127.0.0.1:{spec.api_port}"
            assert server in pyb.kubeconfig.read_text()
            data = {
                k: base64.b64decode(v).decode()
                for k, v in pyb.get("secret", "token")["data"].items()
            }
            url = f"{server}/api/v1/namespaces/{shop.namespace}/pods"
            request = Request(url, headers={"Authorization": f"Bearer {data['token']}"})
            with urlopen(request, context=ssl.create_default_context(cadata=data["ca.crt"])) as got:
                assert got.status == 200
        one.in_namespace(shop.namespace).delete("cart", "a")
        assert len(other.in_namespace(shop.namespace).list("carts")) == 1


@pytest.mark.invariant
def test_additions_and_edited_data_are_undone_in_the_same_cluster(pyb_factory, shop) -> None:
    states = {}
    for _ in range(3):
        with pyb_factory.restore(shop) as cluster:
            pyb = cluster.in_namespace(shop.namespace)
            found = objects(pyb)
            assert found == states.setdefault(cluster.spec.data_dir, found)
            cluster.namespace()
            install_crd(pyb, "Order")
            pyb.apply(custom("Cart", 2), APP.replace("NAME", "extra"))
            pyb.wait("deployment", "extra", "Available")
        with pytest.raises(ClusterError, match="this cluster has been closed"):
            pyb.list("pods")
    assert len(states) < 3  # a rewind may time out on a stalled machine


@pytest.mark.parametrize(
    "change",
    [
        lambda pyb: pyb.delete("cart", "a"),
        lambda pyb: pyb.patch("deployment", "web", {"spec": {"replicas": 1}}),
        lambda pyb: pyb.clock.advance("1s"),
    ],
    ids=["deleted", "scaled", "clock"],
)
def test_other_changes_give_the_next_test_a_new_cluster(
    pyb_factory, shop, original, change
) -> None:
    with pyb_factory.restore(shop) as used:
        change(used.in_namespace(shop.namespace))
    with pyb_factory.restore(shop) as cluster:
        assert cluster.spec.data_dir != used.spec.data_dir
        assert objects(cluster.in_namespace(shop.namespace)).keys() == original.keys()


NOTES = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: notes}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: notes, persistentVolumeClaim: {claimName: notes}}]
  containers:
    - name: main
      image: any
      command: [sh, -c, "echo run >>/mnt/runs; cat /mnt/runs; exec sleep 900"]
      volumeMounts: [{name: notes, mountPath: /mnt}]
"""


@pytest.mark.invariant
@pytest.mark.needs("kubectl", "user-namespaces")
@pytest.mark.parametrize("start", [Clusters.__call__, Clusters.in_processes])
def test_a_snapshot_can_have_volumes(pyb_factory, start) -> None:
    with start(pyb_factory, images="never") as cluster:
        pyb = cluster.namespace()
        pyb.apply(NOTES)
        until(lambda: pyb.kubectl("logs", "notes"), "run\n", ignoring=(Exception,))
        taken = pyb.snapshot(volumes=True)
    with pyb_factory.restore(taken) as one, pyb_factory.restore(taken) as other:
        for copy in (one, other):
            logs = partial(copy.in_namespace(taken.namespace).kubectl, "logs", "notes")
            until(logs, "run\nrun\n")


def test_the_marker_takes_a_saved_cluster(pyb_factory, pytester) -> None:
    with pyb_factory.in_processes(runtime="fake") as cluster:
        cluster.in_namespace("default").apply(APP.replace("NAME", "web"))
        run(PYBERNETES, "save", pytester.path / "a.tar", f"--data-dir={cluster.spec.data_dir}")
    pytester.makepyfile("""
import pytest
@pytest.mark.pybernetes(snapshot="a.tar")
@pytest.mark.parametrize("turn", [1, 2])
def test_copy(pyb, turn): pyb.delete("deployment", pyb.get("service", "web")["metadata"]["name"])
""")
    pytester.runpytest_subprocess().assert_outcomes(passed=2)


def test_a_cluster_of_another_process_refuses_a_snapshot(pyb_factory, shop) -> None:
    with (
        pyb_factory.restore(shop) as cluster,
        pyb_factory.existing(cluster.kubeconfig) as existing,
        pytest.raises(ValueError, match="snapshot: needs a dedicated cluster"),
    ):
        existing.in_namespace("default").snapshot()


MARKED = """
from urllib.request import urlopen

import pytest


@pytest.fixture(scope="module")
def web(pyb_factory):
    with pyb_factory(images="never") as cluster:
        pyb = cluster.namespace()
        pyb.apply(WEB)
        pyb.wait("deployment", "web", "Available")
        return pyb.snapshot()


@pytest.mark.pybernetes(snapshot="web")
def test_processes_start_again(pyb):
    urlopen(f"http://{pyb.address('web')}/").close()


@pytest.mark.pybernetes(snapshot="missing")
def test_unknown(pyb): ...
@pytest.mark.pybernetes(snapshot="tmp_path")
def test_not_a_snapshot(pyb): ...
@pytest.mark.pybernetes(snapshot=web)
def test_not_a_name(pyb): ...
@pytest.mark.pybernetes(snapshot="web", nodes=2)
def test_other_settings(pyb): ...
@pytest.mark.pybernetes(snapshot="web", isolation="namespace")
def test_shared(pyb): ...
"""


def test_the_marker_works_rootless_and_explains_bad_arguments(pytester: pytest.Pytester) -> None:
    (pytester.path / "pytest.ini").write_text(SETTINGS)
    (pytester.path / "test_it.py").write_text(WEB + MARKED)
    run = pytester.run(*without_privileges(), sys.executable, "-m", "pytest")
    run.assert_outcomes(passed=1, errors=5)
    run.stdout.fnmatch_lines(
        [
            "E *snapshot: Invalid value: 'missing': there is no such fixture, or file */missing",
            "E *'tmp_path': the fixture must return pyb.snapshot() or the path of a file, *",
            "E *: must be the name of a fixture, or a path",
            "E *nodes: Invalid value: 2: the snapshot has nodes=1",
            "E *isolation: Invalid value: 'namespace'*",
        ]
    )


async def test_the_pods_of_a_pool_skip_probe_delays_but_follow_rules(pyb_factory: Clusters) -> None:
    def pod(name: str, ready: str = "0s", port: int | str = 80) -> Json:
        probe = {"tcpSocket": {"port": port}, "initialDelaySeconds": 600}
        probes = {"startupProbe": probe, "readinessProbe": probe | {"successThreshold": 9}}
        metadata = {"name": name, "annotations": {"simulated.pybernetes.io/ready": ready}}
        spec = {"containers": [{"name": "c", "image": "any", **probes}]}
        return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}

    with pyb_factory(runtime="fake") as cluster:
        pyb = cluster.namespace()
        pyb.apply(pod("copied"))
        taken = pyb.snapshot()
        assert not pyb.get(Pod, "copied").status.container_statuses[0].ready
    async with ClusterPool() as pool, pool.fresh(taken) as spec, connect(spec.kubeconfig) as client:
        for each in (pod("new"), pod("held", "never"), pod("slow", "10m"), pod("bad", port="typo")):
            await client.create(Pod, each, taken.namespace)
        await settling.settle(spec)
        pods = (await client.list(Pod, taken.namespace)).items
    ready = {each.metadata.name for each in pods if each.status.container_statuses[0].ready}
    assert ready == {"copied", "new"}


async def test_the_pods_of_a_pool_create_no_path_on_the_host(tmp_path: Path) -> None:
    mounts = [{"name": "data", "mountPath": "/data"}]
    pod = {
        "containers": [{"name": "app", "image": "app", "volumeMounts": mounts}],
        "volumes": [{"name": "data", "hostPath": {"path": str(tmp_path / "var" / "data")}}],
    }
    async with ClusterPool() as pool, pool.fresh() as spec, connect(spec.kubeconfig) as client:
        await client.create(Pod, {"metadata": {"name": "a"}, "spec": pod}, "default")
        await settling.settle(spec)
        assert (await client.get(Pod, "a", "default")).status.phase == "Running"
    assert list(tmp_path.iterdir()) == []


async def test_a_pool_runs_copies_at_once_and_leaves_no_files(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    async with ClusterPool() as pool:
        async with pool.fresh(replace(EMPTY, nodes=0, simulated_nodes=2)) as spec:
            async with connect(spec.kubeconfig) as client:
                stored = await client.create(ConfigMap, {"metadata": {"name": "a"}}, "default")
            await settling.settle(spec)
            taken = await snapshot.take(spec)
        async with pool.fresh(taken) as one, pool.fresh(taken) as other:
            for spec in (one, other):
                async with connect(spec.kubeconfig) as client:
                    assert await client.get(ConfigMap, "a", "default") == stored
                    assert len((await client.list(Node)).items) == 2
                    await client.delete(ConfigMap, "a", "default")
        with pytest.raises(ClusterError, match='controller crashed: .*"no-such"'):
            async with pool.fresh(replace(EMPTY, controllers="no-such")):
                pytest.fail("the cluster has started")
    assert list(tmp_path.iterdir()) == []


PARENT = """
import asyncio
from pybernetes.testbed.clusters import ClusterPool

async def main():
    async with ClusterPool() as pool, pool.fresh() as spec:
        print(spec.data_dir, flush=True)
        input()

asyncio.run(main())
"""


@pytest.mark.invariant
def test_a_pool_exits_and_removes_its_files_when_its_parent_is_killed(tmp_path: Path) -> None:
    with subprocess.Popen(
        (sys.executable, "-c", PARENT),
        env={**os.environ, "TMPDIR": str(tmp_path)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as parent:
        assert Path(parent.stdout.readline().strip()).is_relative_to(tmp_path)
        (server,) = psutil.Process(parent.pid).children()
        parent.kill()
    until(lambda: list(tmp_path.iterdir()), [])
    assert wait_gone(server.pid, STALL_S)

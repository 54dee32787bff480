"""`pybernetes why` on objects that other controllers manage, also for a user with few rights."""

import json
import os
import sysconfig

import pytest

from pybernetes.diagnosis.evidence import FORBIDDEN
from tests.support.custom_resources import definition, resource, version
from tests.support.local_cluster import LocalCluster, run, running
from tests.support.own_network import own_network
from tests.support.waiting import until

from .test_why import report, user
from .test_why_advice import TRUE, command_of, job, new, pod, variable

pytestmark = [pytest.mark.needs("root", "ip", "nft", "kubectl"), pytest.mark.timeout(400)]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with own_network(), pytest.MonkeyPatch.context() as patch:
        run("ip", "link", "set", "lo", "up")
        with running(LocalCluster(tmp_path_factory.mktemp("managers") / "cluster")) as cluster:
            patch.setenv("PYBERNETES_DATA_DIR", str(cluster.data_dir))
            patch.setenv("PATH", f"{sysconfig.get_path('scripts')}:{os.environ['PATH']}")
            patch.delenv("SUDO_USER", raising=False)
            cluster.kubectl("create", "namespace", "shop")
            yield cluster


@pytest.fixture(scope="module")
def viewer(cluster) -> str:
    """The flag for a user who may read the namespace `shop`, but no custom resource or node."""
    return user(cluster, "viewer", "rolebinding", "view")


def create(cluster, obj: dict, namespace: str = "shop", owner: dict | None = None, **meta) -> dict:
    if owner:
        reference = {key: owner[key] for key in ("apiVersion", "kind")} | {"controller": True}
        meta["ownerReferences"] = [reference | {x: owner["metadata"][x] for x in ("name", "uid")}]
    manifest = json.dumps(obj | {"metadata": obj["metadata"] | meta})
    flags = ("--validate=false", "-ojson", "-f-")
    return json.loads(cluster.kubectl("-n", namespace, "create", *flags, stdin=manifest))


def define(cluster, plural: str) -> str:
    name = create(cluster, definition(plural, version()))["metadata"]["name"]
    cluster.kubectl("wait", f"crd/{name}", "--for=condition=Established", "--timeout=120s")
    return name


def found(reason: str, *arguments: str) -> dict:
    [finding] = until(lambda: [x for x in report(*arguments)["findings"] if x["reason"] == reason])
    return finding


def unchecked(*arguments: str) -> dict[str, str]:
    return {each["what"]: each["reason"] for each in report(*arguments)["unchecked"]}


def follow(step: str) -> str:
    return run("sh", "-c", command_of(step))


def test_an_executor_gets_room_while_its_driver_keeps_running(cluster, viewer):
    def requesting(cpu: str) -> dict:
        return pod({"resources": {"requests": {"cpu": cpu}}})

    run("pybernetes", "up", "--node-cpu=2")
    create(cluster, requesting("500m"), "default", name="other")
    driver = create(cluster, requesting("1"), name="driver")
    cluster.kubectl("wait", "pods", "-A", "--all", "--for=condition=Ready", "--timeout=120s")
    create(cluster, requesting("1"), owner=driver, name="executor")
    finding = found("Unschedulable", "-n", "shop", "pod/executor")
    holders = "has 500m left; its cpu is held by shop/driver (1), default/other (500m)."
    assert f'Node "node-1" {holders}' in finding["evidence"]
    assert [x.partition(" -n shop ")[2] for x in finding["alternatives"]] == ["describe pod/driver"]

    restricted = found("Unschedulable", viewer, "pod/executor")
    assert restricted["next"].endswith("describe pod/driver")
    assert "default/other" not in json.dumps(restricted)

    assert finding["next"].endswith("--node-cpu 3")
    run("sh", "-c", finding["next"].rpartition(": ")[2])
    cluster.kubectl("-n", "shop", "wait", "pod/executor", "--for=condition=Ready", "--timeout=120s")
    now = cluster.kubectl_json("-n", "shop", "get", "pod/driver")
    assert now["metadata"]["uid"] == driver["metadata"]["uid"]
    assert now["status"]["containerStatuses"][0]["restartCount"] == 0


def test_a_stuck_crd_names_the_objects_that_hold_it_up(cluster, viewer):
    crd = define(cluster, "logins")
    create(cluster, resource("Login", "leftover"), finalizers=["example.com/operator"])
    cluster.kubectl("delete", "crd", crd, "--wait=false")
    finding = found("StuckFinalizer")
    assert [each["name"] for each in finding["chain"]] == [crd, "leftover"]
    assert report(f"crd/{crd}")["findings"] == [finding]

    assert unchecked(viewer)["customresourcedefinitions.apiextensions.k8s.io"] == FORBIDDEN
    cluster.kubectl("create", "clusterrole", "crds", "--verb=get,list", "--resource=crd")
    reader = user(cluster, "crd-reader", "clusterrolebinding", "crds")
    restricted = found("Terminating", reader, f"crd/{crd}")
    assert ("describe" in restricted["next"], restricted["alternatives"]) == (True, [])
    assert unchecked(reader, f"crd/{crd}")[crd] == FORBIDDEN

    follow(*finding["alternatives"])
    cluster.kubectl("wait", f"crd/{crd}", "--for=delete", "--timeout=120s")


def test_a_queued_job_is_explained_by_its_workload(cluster, viewer):
    workloads = define(cluster, "workloads")
    labels = {"kueue.x-k8s.io/queue-name": "team"}
    queued = create(cluster, job(TRUE, suspend=True), name="queued", labels=labels)
    pending = {"type": "QuotaReserved", "status": "False", "message": "insufficient quota"}
    workload = resource("Workload", "job-queued") | {"status": {"conditions": [pending]}}
    create(cluster, workload, owner=queued)
    finding = found("Waiting", "-n", "shop", "job/queued")
    assert finding["evidence"][-1].endswith("QuotaReserved=False (insufficient quota).")
    assert finding["alternatives"] == []
    assert "insufficient quota" in follow(finding["next"])

    restricted = found("Waiting", viewer, "job/queued")
    assert restricted["next"].endswith("describe localqueues.kueue.x-k8s.io/team")
    assert unchecked(viewer, "job/queued")["custom resources"] == FORBIDDEN
    assert workloads not in json.dumps(restricted)


def test_a_config_map_of_an_operator_is_not_edited(cluster):
    define(cluster, "stores")
    unready = {"conditions": [{"type": "Ready", "status": "False", "reason": "NoAccess"}]}
    store = create(cluster, resource("Store", "vault") | {"status": unready})
    create(cluster, new("v1", "ConfigMap", "settings"), owner=store)
    create(cluster, pod(variable(configMapKeyRef={"name": "settings", "key": "mode"})))
    finding = found("ConfigMapKeyNotFound", "-n", "shop", "pod/web")
    assert finding["evidence"][-1] == 'Store "vault" has the conditions Ready=False (NoAccess).'
    assert "NoAccess" in follow(finding["next"])


def test_a_field_that_a_controller_applies_is_not_changed(cluster):
    manifest = json.dumps(job(TRUE, suspend=True) | {"metadata": {"name": "synced"}})
    flags = ("--server-side", "--field-manager=argocd-controller", "--validate=false", "-f-")
    cluster.kubectl("-n", "shop", "apply", *flags, stdin=manifest)
    finding = found("Waiting", "-n", "shop", "job/synced")
    assert finding["evidence"] == ['Controller "argocd-controller" manages Job "synced".']
    assert finding["next"].endswith("describe job/synced")

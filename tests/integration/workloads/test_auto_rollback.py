"""Automatic rollback of real pods, as Helm, kubectl and `why` see it."""

import json
import os
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod
from pybernetes.contracts import auto_rollback
from pybernetes.machinery import conditions, well_known
from pybernetes.pytest import Cluster, Clusters, Pyb
from tests.support.local_cluster import PYBERNETES, attempt, load_images
from tests.support.waiting import until

KINDS = ("Deployment", "StatefulSet", "DaemonSet")
PROGRAM = 'test "$VERSION" != bad && exec sleep 3600; echo "no such database"; exit 3'

pytestmark = pytest.mark.timeout(400)


@pytest.fixture(scope="module")
def pyb_cluster(pyb_factory: Clusters, kubectl: None) -> Iterator[Cluster]:
    with pyb_factory.in_processes() as started:
        yield load_images(started)


def workload(kind: str, version: str, *env: str) -> dict:
    name = kind.lower()
    container = {
        "name": "main",
        "image": "shell:1",
        "command": ["sh", "-c", PROGRAM],
        "env": [{"name": "VERSION", "value": version}, *({"name": each} for each in env)],
        "readinessProbe": {
            "exec": {"command": ["test", version, "!=", "bad"]},
            "periodSeconds": 1,
            "timeoutSeconds": 60,
        },
    }
    spec: dict = {
        "revisionHistoryLimit": 0,
        "selector": {"matchLabels": {"app": name}},
        "template": {
            "metadata": {"labels": {"app": name}},
            "spec": {"containers": [container], "terminationGracePeriodSeconds": 0},
        },
    }
    if kind == "StatefulSet":
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
        spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": claim}]
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def run_helm(pyb: Pyb, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        ["helm", *arguments, "--wait", "--timeout=5m"],
        env={**os.environ, "KUBECONFIG": str(pyb.kubeconfig)},
        capture_output=True,
        text=True,
        check=False,
    )


def release(pyb: Pyb, chart: Path, version: str, *env: str) -> subprocess.CompletedProcess[str]:
    (chart / "templates").mkdir(exist_ok=True)
    (chart / "Chart.yaml").write_text("{apiVersion: v2, name: app, version: 1.0.0}")
    for kind in KINDS:
        (chart / "templates" / f"{kind}.yaml").write_text(json.dumps(workload(kind, version, *env)))
    return run_helm(pyb, "upgrade", "--install", "app", str(chart))


def environments(pyb: Pyb) -> list[dict[str, str]]:
    return [{x.name: x.value for x in pod.spec.containers[0].env} for pod in pyb.list(Pod)]


def why(kubeconfig: Path, pyb: Pyb, target: str) -> str:
    flags = (f"--kubeconfig={kubeconfig}", f"--namespace={pyb.namespace}")
    return attempt(PYBERNETES, "why", target, *flags).stdout


def stalled(pyb: Pyb) -> list[object]:
    statuses = (pyb.get(kind, kind.lower())["status"] for kind in KINDS)
    return [(conditions.get(x.get("conditions"), "Stalled") or {}).get("reason") for x in statuses]


def rollbacks(pyb: Pyb) -> list[int]:
    metadata = (pyb.get(kind, kind.lower())["metadata"] for kind in KINDS)
    return [auto_rollback.state_of(each["annotations"]).rollbacks for each in metadata]


def test_a_crashing_helm_release_is_rolled_back(pyb: Pyb, tmp_path: Path, helm: None) -> None:
    good = [{"VERSION": "1", "OLD": ""}] * len(KINDS)
    pyb.kubectl("annotate", "namespace", pyb.namespace, "pybernetes.io/auto-rollback=true")
    pyb.settle()
    assert release(pyb, tmp_path, "1", "OLD").returncode == 0
    (claim,) = pyb.list(PersistentVolumeClaim)

    failed = release(pyb, tmp_path, "bad")
    assert failed.returncode == 1
    assert "Failed" in failed.stderr, "it does not wait for its timeout"
    until(lambda: stalled(pyb), ["RolledBack"] * len(KINDS))
    until(lambda: environments(pyb), good)
    assert [each.metadata.uid for each in pyb.list(PersistentVolumeClaim)] == [claim.metadata.uid]
    with pytest.raises(Exception, match="exceeded its progress deadline"):
        pyb.kubectl("rollout", "status", "deployment/deployment")
    until(lambda: pyb.kubectl("get", "events").count("keeps exiting with code 3"), len(KINDS))

    log_line = "    | no such database\n"
    assert log_line in why(pyb.kubeconfig, pyb, "statefulset/statefulset")
    assert "no such" not in pyb.kubectl("get", "events", "-o=yaml")
    pyb.kubectl("create", "role", "viewer", "--verb=get,list", "--resource=deployments,pods")
    account = f"--serviceaccount={pyb.namespace}:viewer"
    pyb.kubectl("create", "rolebinding", "viewer", "--role=viewer", account)
    viewer = pyb.kubeconfig_of("viewer")
    ask = partial(why, viewer, pyb, "deployment/deployment")
    report = until(lambda: "WARNING RolledBack" in (text := ask()) and text)
    assert "pods/log" in report
    assert log_line not in report

    reverted = run_helm(pyb, "rollback", "app", "1")
    assert reverted.returncode == 0, reverted.stderr
    assert stalled(pyb) == [None] * len(KINDS)

    assert release(pyb, tmp_path, "bad").returncode == 1
    until(lambda: rollbacks(pyb), [2] * len(KINDS))
    until(lambda: environments(pyb), good)

    fixed = release(pyb, tmp_path, "2")
    assert fixed.returncode == 0, fixed.stderr
    until(lambda: environments(pyb), [{"VERSION": "2"}] * len(KINDS))
    assert rollbacks(pyb) == [2] * len(KINDS)


def apply(pyb: Pyb, file: Path, version: str, *env: str) -> None:
    """Release three Deployments, with a renamed container. `pruned` has its own ConfigMap."""
    for name, flags in (("client", ()), ("server", ("--server-side",)), ("pruned", ())):
        settings = f"{name}-{version}" if name == "pruned" else name
        obj = workload("Deployment", version, *env)
        annotations = {auto_rollback.ENABLED: "true", well_known.CHANGE_CAUSE: version}
        obj["metadata"] = {"name": name, "annotations": annotations}
        spec = obj["spec"]
        spec["selector"]["matchLabels"] = spec["template"]["metadata"]["labels"] = {"app": name}
        spec["template"]["spec"]["nodeSelector"] = {"kubernetes.io/os": "linux"} if env else None
        container = spec["template"]["spec"]["containers"][0]
        container.update(name=f"v-{version}", envFrom=[{"configMapRef": {"name": settings}}])
        config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": settings}}
        file.write_text(json.dumps(config_map | {"data": {"A": version}}) + json.dumps(obj))
        pyb.kubectl("apply", *flags, "-f", str(file))


def test_what_kubectl_and_why_show_after_a_rollback(pyb: Pyb, tmp_path: Path) -> None:
    file = tmp_path / "release.json"
    names = ("client", "server", "pruned")

    def pod_specs() -> list[object]:
        specs = (pyb.get(Deployment, name).spec.template.spec for name in names)
        return [([x.name for x in each.containers], bool(each.node_selector)) for each in specs]

    apply(pyb, file, "1", "OLD")
    for name in names:
        pyb.kubectl("rollout", "status", f"deployment/{name}")
    pyb.kubectl("delete", "configmap", "pruned-1")
    apply(pyb, file, "bad")
    until(pod_specs, [(["v-1"], True), (["v-1"], True), (["v-bad"], False)])
    for name in ("client", "server"):
        history = partial(pyb.kubectl, "rollout", "history", f"deployment/{name}")
        until(lambda history=history: history().split()[-4:], ["2", "bad", "3", "1"])
        report = why(pyb.kubeconfig, pyb, f"deployment/{name}")
        assert f'Changed and not restored: ConfigMap "{name}"' in report
    blocked = 'which cannot run: ConfigMap "pruned-1" is missing'
    until(lambda: blocked in why(pyb.kubeconfig, pyb, "deployment/pruned"))

    apply(pyb, file, "2")
    assert pod_specs() == [(["v-2"], False)] * len(names)
    until(lambda: environments(pyb), [{"VERSION": "2"}] * len(names))


def test_a_grpc_release_is_rolled_back_across_a_restart(pyb: Pyb, pyb_cluster: Cluster) -> None:
    def release(version: str, *env: str) -> None:
        forged = auto_rollback.State(good="forged", rollbacks=9).encode()
        for kind in KINDS:
            obj = workload(kind, version, *env)
            obj["metadata"]["annotations"] = {auto_rollback.ENABLED: "true"}
            pyb.apply(obj)
            pyb.patch(
                kind, kind.lower(), {"metadata": {"annotations": {auto_rollback.STATE: forged}}}
            )

    release("1", "OLD")
    for kind in KINDS:
        pyb.kubectl("rollout", "status", f"{kind}/{kind.lower()}")
    release("bad")
    pyb_cluster.kill("controller")
    until(lambda: rollbacks(pyb), [1] * len(KINDS))
    until(lambda: environments(pyb), [{"VERSION": "1", "OLD": ""}] * len(KINDS))

    release("2")
    until(lambda: environments(pyb), [{"VERSION": "2"}] * len(KINDS))


def test_an_invalid_setting_is_refused(pyb: Pyb) -> None:
    with pytest.raises(Exception, match='Invalid value: "yes": must be "true" or "false"'):
        pyb.kubectl("annotate", "namespace", pyb.namespace, "pybernetes.io/auto-rollback=yes")

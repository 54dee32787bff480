"""Pods on the fake runtime: the ones that end by default, and `pyb.pods`."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from pybernetes.api.core_v1 import ContainerStatus, Pod
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Cluster, Clusters, Pyb

MAIN = {"name": "main", "image": "any"}
INIT = {"name": "init", "image": "any"}
SIDECAR = {"name": "sidecar", "image": "any", "restartPolicy": "Always"}


@pytest.fixture(scope="module")
def pyb_cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory.in_processes(runtime="fake") as started:
        yield started


def pod(name: str, **spec: object) -> Json:
    metadata = {"name": name, "labels": {"app": name}}
    spec = {"containers": [MAIN], **spec}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def job(name: str, **pod_spec: object) -> Json:
    template = {"spec": {"containers": [MAIN], "restartPolicy": "Never", **pod_spec}}
    spec = {"backoffLimit": 0, "template": template}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}


def rules(text: str) -> Json:
    metadata = {"name": "simulated.pybernetes.io"}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"pods": text}}


def settled(pyb: Pyb, name: str) -> dict[str, tuple[str, bool, int]]:
    """Return the state, readiness and restart count of each container, once nothing changes."""
    pyb.settle()
    status = pyb.get(Pod, name).status
    statuses = (*status.init_container_statuses, *status.container_statuses)
    return {each.name: (state_of(each), each.ready, each.restart_count) for each in statuses}


def state_of(status: ContainerStatus) -> str:
    if status.state.terminated:
        return f"exit {status.state.terminated.exit_code}"
    return status.state.waiting.reason if status.state.waiting else "running"


def test_init_containers_and_jobs_finish_and_other_containers_keep_running(pyb: Pyb) -> None:
    inits = [SIDECAR, INIT]
    pyb.apply(pod("bare", restartPolicy="Never", initContainers=inits))
    pyb.apply(job("work", initContainers=inits))
    assert settled(pyb, "bare") == {
        "sidecar": ("running", True, 0),
        "init": ("exit 0", True, 0),
        "main": ("running", True, 0),
    }
    assert pyb.get("job", "work")["status"]["succeeded"] == 1


def test_containers_are_checked_as_by_a_kubelet(pyb: Pyb) -> None:
    good = {"httpGet": {"port": "web"}}
    typo = {"httpGet": {"port": "typo"}}
    header = {"httpGet": {"port": 80, "httpHeaders": [{"name": "A", "value": "b\n"}]}}
    non_root = {"runAsNonRoot": True}
    mount = {"name": "v", "mountPath": "/v"}
    cases = {
        "image": ({"image": "app:"}, "InvalidImageName"),
        "root": ({"securityContext": non_root | {"runAsUser": 0}}, "CreateContainerConfigError"),
        "user-of-image": ({"securityContext": non_root}, "ready"),
        "caps": ({"securityContext": {"capabilities": {"add": ["FLY"]}}}, "ready"),
        "path": ({"volumeMounts": [mount | {"subPathExpr": "$(A)"}]}, "CreateContainerConfigError"),
        "image-volume": ({"volumeMounts": [mount | {"name": "i"}]}, "InvalidImageName"),
        "readiness": ({"readinessProbe": typo}, "running"),
        "header": ({"readinessProbe": header}, "running"),
        "startup": ({"startupProbe": {"tcpSocket": {"port": "typo"}}}, "running"),
        "liveness": ({"livenessProbe": typo | {"failureThreshold": 1}}, "ready"),
        "hook": ({"lifecycle": {"postStart": typo}}, "exit 143"),
        "valid": ({"lifecycle": {"postStart": good}, "readinessProbe": good}, "ready"),
    }
    main = MAIN | {"ports": [{"name": "web", "containerPort": 80}]}
    volumes = [{"name": "v", "emptyDir": {}}, {"name": "i", "image": {"reference": "app:"}}]
    for name, (fields, _) in cases.items():
        pyb.apply(pod(name, containers=[main | fields], volumes=volumes, restartPolicy="Never"))
    pyb.wait("pod", "valid", "Ready")
    pyb.cluster.run(pyb.cluster.settled(60, ignore_blocked=True))
    statuses = {each.metadata.name: each.status.container_statuses[0] for each in pyb.list(Pod)}
    found = {name: "ready" if each.ready else state_of(each) for name, each in statuses.items()}
    assert found == {name: state for name, (_, state) in cases.items()}


@pytest.mark.usefixtures("helm")
def test_helm_test_of_the_default_chart_passes(pyb: Pyb, tmp_path: Path) -> None:
    def helm(*arguments: str) -> str:
        command = ("helm", f"--kubeconfig={pyb.kubeconfig}", *arguments)
        return subprocess.check_output(command, cwd=tmp_path, text=True)

    helm("create", "shop")
    helm("install", "shop", "./shop")
    assert "Succeeded" in helm("test", "shop", "--timeout=60s")


def test_rule_holds_future_pods_unready_until_it_changes(pyb: Pyb) -> None:
    pyb.pods.set("app=db", ready="never")
    pyb.pods.set("app=db", logs="recovering")
    pyb.apply(pod("db"), pod("web"))
    assert settled(pyb, "db") == {"main": ("running", False, 0)}
    assert settled(pyb, "web") == {"main": ("running", True, 0)}
    assert pyb.logs("db") == "recovering\n"
    pyb.pods.reset()
    assert settled(pyb, "db") == {"main": ("running", True, 0)}
    pyb.pods.set(name="web", ready="never")
    assert settled(pyb, "web") == {"main": ("running", False, 0)}


def test_held_job_fails_with_the_given_exit_code(pyb: Pyb) -> None:
    pyb.pods.set("job-name=work", lasts="forever")
    pyb.apply(job("work"))
    pyb.settle()
    [name] = [each.metadata.name for each in pyb.list(Pod)]
    pyb.pods.exit(name, 3)
    assert settled(pyb, name) == {"main": ("exit 3", False, 0)}
    pyb.wait("job", "work", "Failed")
    with pytest.raises(ValueError, match=f"pod {name} has no running container"):
        pyb.pods.exit(name)


def test_pods_wait_to_start_until_their_rules_are_deleted(pyb: Pyb) -> None:
    text = """
    - {name: pull, fails: ErrImagePull}
    - {name: slow, starts: never}
    - {container: init, lasts: forever}
    """
    pyb.apply(rules(text), pod("pull"), pod("slow"), pod("held", initContainers=[INIT]))
    assert settled(pyb, "pull") == {"main": ("ErrImagePull", False, 0)}
    assert settled(pyb, "slow") == {"main": ("ContainerCreating", False, 0)}
    assert settled(pyb, "held")["init"] == ("running", False, 0)
    pyb.delete("configmap", "simulated.pybernetes.io")
    for name in ("pull", "slow", "held"):
        assert settled(pyb, name)["main"] == ("running", True, 0)


def test_restarted_node_agent_keeps_the_containers_and_the_rules(pyb: Pyb) -> None:
    pyb.pods.set(container="sidecar", ready="never")
    pyb.apply(pod("db", initContainers=[SIDECAR, INIT]))
    pyb.settle()
    pyb.pods.exit("db", 1)
    expected = {
        "sidecar": ("running", False, 0),
        "init": ("exit 0", True, 0),
        "main": ("running", True, 1),
    }
    pyb.pods.set(container="init", lasts="forever")  # it has finished, and must not run again
    assert settled(pyb, "db") == expected
    before = pyb.get(Pod, "db").status
    pyb.cluster.kill("node-1")
    pyb.apply(pod("new"))
    assert pyb.wait(Pod, "new", "Ready").status.pod_ip != before.pod_ip
    assert settled(pyb, "db") == expected
    assert pyb.get(Pod, "db").status.pod_ip == before.pod_ip


def test_invalid_rules_are_reported(pyb: Pyb) -> None:
    with pytest.raises(ValueError, match=r"pods\.set: lasts: time: missing unit"):
        pyb.pods.set(lasts=5)
    with pytest.raises(ValueError, match="needs a field to set"):
        pyb.pods.set("app=web")
    pyb.apply(rules("- {last: 5s}"), pod("web"))
    pyb.settle()
    waiting = pyb.get(Pod, "web").status.container_statuses[0].state.waiting
    assert waiting is not None
    assert (waiting.reason, waiting.message) == (
        "CreateContainerConfigError",
        "ConfigMap simulated.pybernetes.io: [0]: Object contains unknown field `last`",
    )


def test_rules_follow_the_clock(pyb_factory: Clusters) -> None:
    with pyb_factory(runtime="fake") as cluster, cluster.namespace() as pyb:
        pyb.pods.set(lasts="1h", exits=2)
        pyb.apply(pod("task", restartPolicy="Never"))
        assert settled(pyb, "task") == {"main": ("running", True, 0)}
        pyb.clock.advance("1h")
        assert settled(pyb, "task") == {"main": ("exit 2", False, 0)}


def test_real_runtime_is_refused(pyb_factory: Clusters) -> None:
    refused = pytest.raises(ValueError, match=r'runtime="fake".*runs its pods with process')
    with pyb_factory(images="never") as cluster, cluster.namespace() as pyb, refused:
        pyb.pods.set(ready="never")

"""Jobs on the process runtime: status counts, policies and cleanup."""

import json
import subprocess
from datetime import timedelta
from typing import Any

import pytest

from pybernetes.api.batch_v1 import Job
from pybernetes.api.core_v1 import Pod, ReplicationController
from pybernetes.pytest import Pyb

ODD_FAILS = "exit $((JOB_COMPLETION_INDEX % 2))"
SLEEP = "exec sleep 600"


def job(name: str, script: str, **spec: Any) -> dict[str, Any]:
    container = {"name": "work", "image": "shell:1", "command": ["sh", "-c", script]}
    pod = {"restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "containers": [container]}
    pod |= spec.pop("pod", {})
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": name},
        "spec": {"template": {"spec": pod}, "backoffLimit": 0, **spec},
    }


def pods_of(pyb: Pyb, name: str) -> list[Pod]:
    return pyb.list(Pod, f"batch.kubernetes.io/job-name={name}")


def patch_metadata(pyb: Pyb, kind: str, name: str, metadata: dict[str, Any]) -> None:
    text = json.dumps({"metadata": metadata})
    command = ["kubectl", f"--kubeconfig={pyb.kubeconfig}", "patch", kind, name]
    subprocess.run([*command, "--type=merge", "--patch", text], check=True, capture_output=True)


def conditions(current_job: Job) -> list[tuple[str, str, str]]:
    return [(each.type, each.reason, each.message) for each in current_job.status.conditions]


@pytest.mark.core
def test_a_job_completes(pyb: Pyb) -> None:
    pyb.apply(job("sums", "echo $((6 * 7))", completions=3, parallelism=2))
    done = pyb.wait(Job, "sums", "Complete")
    assert (done.status.succeeded, done.status.failed, done.status.active) == (3, 0, 0)
    text = "Reached expected number of succeeded pods"
    assert conditions(done) == [
        ("SuccessCriteriaMet", "CompletionsReached", text),
        ("Complete", "CompletionsReached", text),
    ]
    for pod in pods_of(pyb, "sums"):
        assert pod.metadata.finalizers == ()
        assert pyb.logs(pod.metadata.name) == "42\n"


def test_backoff_limit_per_index_lets_other_indexes_finish(pyb: Pyb) -> None:
    spec = {"completionMode": "Indexed", "completions": 4, "parallelism": 4}
    pyb.apply(job("odd", ODD_FAILS, **spec, backoffLimit=9, backoffLimitPerIndex=0))
    failed = pyb.wait(Job, "odd", "Failed").status
    assert (failed.completed_indexes, failed.failed_indexes) == ("0,2", "1,3")
    assert (failed.succeeded, failed.failed) == (2, 2)
    names = {pod.spec.hostname for pod in pods_of(pyb, "odd")}
    assert names == {"odd-0", "odd-1", "odd-2", "odd-3"}


def test_success_policy_completes_an_indexed_job_early(pyb: Pyb) -> None:
    script = f'[ "$JOB_COMPLETION_INDEX" = 1 ] || {SLEEP}'
    spec = {"completionMode": "Indexed", "completions": 3, "parallelism": 2}
    policy = {"rules": [{"succeededIndexes": "1"}]}
    pyb.apply(job("leader", script, **spec, successPolicy=policy))
    done = pyb.wait(Job, "leader", "Complete")
    assert conditions(done)[0][1:] == ("SuccessPolicy", "Matched rules at index 0")
    assert (done.status.completed_indexes, done.status.failed) == ("1", 0)
    assert (done.status.active, done.status.terminating) == (0, 0)


def test_pod_failure_policy_fails_the_job_on_an_exit_code(pyb: Pyb) -> None:
    rule = {"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}}
    pyb.apply(job("fatal", "exit 42", podFailurePolicy={"rules": [rule]}, backoffLimit=6))
    failed = pyb.wait(Job, "fatal", "Failed")
    (pod,) = pods_of(pyb, "fatal")
    text = (
        f"Container work for pod {pyb.namespace}/{pod.metadata.name} failed with exit code 42 "
        "matching FailJob rule at index 0"
    )
    assert conditions(failed) == [
        ("FailureTarget", "PodFailurePolicy", text),
        ("Failed", "PodFailurePolicy", text),
    ]


def test_job_fails_after_active_deadline_seconds(pyb: Pyb) -> None:
    pyb.apply(job("slow", SLEEP, activeDeadlineSeconds=1, parallelism=2, completions=2))
    failed = pyb.wait(Job, "slow", "Failed")
    assert conditions(failed)[1][1] == "DeadlineExceeded"
    assert (failed.status.failed, failed.status.active, failed.status.terminating) == (2, 0, 0)
    pyb.settle()
    assert pods_of(pyb, "slow") == []


def test_job_suspends_and_resumes(pyb: Pyb) -> None:
    pyb.apply(job("work", SLEEP, suspend=True))
    pyb.wait(Job, "work", "Suspended")
    assert pods_of(pyb, "work") == []
    pyb.apply(job("work", SLEEP, suspend=False))
    resumed = pyb.wait(Job, "work", lambda found: found.status.ready == 1)
    assert conditions(resumed) == [("Suspended", "JobResumed", "Job resumed")]
    pyb.apply(job("work", SLEEP, suspend=True))
    pyb.wait(Job, "work", "Suspended")
    pyb.settle()
    assert pods_of(pyb, "work") == []
    assert pyb.get(Job, "work").status.failed == 0


@pytest.mark.usefixtures("kubectl")
def test_pods_are_adopted_and_released(pyb: Pyb) -> None:
    pyb.apply(job("work", SLEEP))
    pyb.wait(Job, "work", lambda found: found.status.ready == 1)
    (pod,) = pods_of(pyb, "work")
    name = pod.metadata.name
    patch_metadata(pyb, "pod", name, {"ownerReferences": None})
    pyb.settle()
    assert pyb.get(Pod, name).metadata.owner_references == pod.metadata.owner_references
    assert pyb.get(Pod, name).metadata.finalizers == pod.metadata.finalizers
    patch_metadata(pyb, "pod", name, {"labels": None})
    pyb.settle()
    released = pyb.get(Pod, name).metadata
    assert (released.owner_references, released.finalizers) == ((), ())
    assert len(pods_of(pyb, "work")) == 1


def test_deleting_a_job_deletes_its_pods(pyb: Pyb) -> None:
    pyb.apply(job("work", SLEEP, parallelism=2))
    pyb.wait(Job, "work", lambda found: found.status.ready == 2)
    pyb.delete("job", "work")
    pyb.settle()
    assert pyb.list(Pod) == []


@pytest.mark.parametrize("kind", [Job, ReplicationController])
def test_deletion_without_a_propagation_policy_orphans_the_pods(pyb: Pyb, kind: Any) -> None:
    owner = job("work", SLEEP)
    if kind is ReplicationController:
        pod = {**owner["spec"]["template"]["spec"], "restartPolicy": "Always"}
        template = {"metadata": {"labels": {"app": "work"}}, "spec": pod}
        owner |= {"apiVersion": "v1", "kind": kind.__name__, "spec": {"template": template}}
    pyb.apply(owner)
    pyb.settle()
    (before,) = pyb.list(Pod)
    prefix = "/apis/batch/v1" if kind is Job else "/api/v1"
    path = f"{prefix}/namespaces/{pyb.namespace}/{kind.resource.plural}/work"
    command = ["kubectl", f"--kubeconfig={pyb.kubeconfig}", "delete", "--raw", path]
    done = subprocess.run(command, check=True, capture_output=True, text=True)
    assert ("child pods are preserved by default" in done.stderr) == (kind is Job)
    pyb.wait(kind, "work", "delete")
    pyb.settle()
    (after,) = (pod.metadata for pod in pyb.list(Pod))
    assert (after.uid, after.deletion_timestamp) == (before.metadata.uid, None)
    assert (after.owner_references, after.finalizers) == ((), ())


def test_sidecar_starts_before_and_stops_after_the_main_container(pyb: Pyb) -> None:
    sidecar = {"name": "helper", "image": "shell:1", "restartPolicy": "Always"}
    sidecar |= {"command": ["sh", "-c", SLEEP]}
    pyb.apply(job("errand", "echo done", pod={"initContainers": [sidecar]}))
    pyb.wait(Job, "errand", "Complete")
    (pod,) = pods_of(pyb, "errand")
    (helper,) = pod.status.init_container_statuses
    (work,) = pod.status.container_statuses
    sidecar_exit = helper.state.terminated
    done = work.state.terminated
    assert sidecar_exit is not None
    assert done is not None
    assert sidecar_exit.started_at <= done.started_at
    assert sidecar_exit.finished_at >= done.finished_at


def test_ttl_seconds_after_finished_deletes_the_job(pyb: Pyb) -> None:
    pyb.apply(job("brief", "true", ttlSecondsAfterFinished=0))
    pyb.wait(Job, "brief", "delete")
    pyb.settle()
    assert pyb.list(Pod) == []


def test_containers_ignoring_sigterm_share_one_grace_period(pyb: Pyb) -> None:
    script = "trap '' TERM; while :; do sleep 0.1; done"
    containers = [
        {"name": name, "image": "shell:1", "command": ["sh", "-c", script]} for name in ("a", "b")
    ]
    spec = {"activeDeadlineSeconds": 1, "terminationGracePeriodSeconds": 3}
    spec |= {"restartPolicy": "Never", "containers": containers}
    metadata = {"name": "stubborn"}
    pyb.apply({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
    ended = pyb.wait(Pod, "stubborn", lambda found: found.status.phase == "Failed")
    first, last = (each.state.terminated for each in ended.status.container_statuses)
    assert abs(last.finished_at - first.finished_at) < timedelta(seconds=3)

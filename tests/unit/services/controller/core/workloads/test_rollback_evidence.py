"""Which states of a new revision's pods are its own failure, and from when on."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Node, Pod, PodTemplateSpec
from pybernetes.services.controller.core.workloads.rollback_evidence import (
    Revision,
    Rollout,
    first_failure,
)

START = datetime(2026, 1, 1, tzinfo=UTC)
DEADLINE = ("ProgressDeadlineExceeded", 600)
FULL = "0/2 nodes are available: 2 Insufficient cpu."
NO_MATCH = "0/2 nodes are available: 2 node(s) didn't match Pod's node affinity/selector."


def node(ready: str) -> Node:
    status = {"allocatable": {"cpu": "2"}, "conditions": [{"type": "Ready", "status": ready}]}
    return msgspec.convert({"status": status}, Node)


def template(cpu: str = "1", **spec: Any) -> PodTemplateSpec:
    container = {
        "image": "old",
        "envFrom": [{"configMapRef": {"name": "shared"}}],
        "resources": {"requests": {"cpu": cpu}},
    }
    return msgspec.convert({"spec": {"containers": [container], **spec}}, PodTemplateSpec)


def waiting(reason: str, message: str = "", on: str = "up", **more: Any) -> Pod:
    state = {"waiting": {"reason": reason, "message": message}}
    status = {"containerStatuses": [{"name": "c", "image": "new", "state": state, **more}]}
    return msgspec.convert({"spec": {"nodeName": on}, "status": status}, Pod)


def crashed(restarts: int, reason: str = "Error", on: str = "up") -> Pod:
    end = {"terminated": {"exitCode": 1, "reason": reason, "message": "the log"}}
    return waiting("CrashLoopBackOff", on=on, restartCount=restarts, lastState=end)


def pending(message: str) -> Pod:
    condition = {"type": "PodScheduled", "reason": "Unschedulable", "message": message}
    return msgspec.convert({"status": {"conditions": [condition]}}, Pod)


def verdict(
    *members: Pod, new: PodTemplateSpec | None = None, old: tuple[Pod, ...] = (), refusal: str = ""
) -> tuple[str, float] | None:
    revisions = Revision(template(), old), Revision(new or template(), members)
    nodes = {"up": node("True"), "lost": node("Unknown")}
    due = first_failure(Rollout(*revisions, nodes, refusal, START, timedelta(minutes=10), START))
    if due is None:
        return None
    assert "the log" not in due.failure.message
    return due.failure.reason, (due.at - START).total_seconds()


@pytest.mark.parametrize(
    ("pod", "expected"),
    [
        (crashed(2), ("CrashLoopBackOff", 0)),
        (crashed(1), DEADLINE),
        (crashed(1, "OOMKilled"), ("OOMKilled", 0)),
        (crashed(2, on="lost"), None),
        (waiting("ImagePullBackOff", "new: not found at r.example"), ("ImageNotFound", 20)),
        (waiting("ErrImageNeverPull"), ("ImageNotFound", 20)),
        (waiting("ErrImagePull", "connection refused"), DEADLINE),
        (waiting("ErrImagePull", "not found", image="old"), None),
        (waiting("ContainerCreating", 'secret "shared" not found'), ("ConfigurationNotFound", 20)),
        (waiting("CreateContainerConfigError", 'configmap "shared" not found'), None),
        (waiting("RunContainerError"), ("RunContainerError", 20)),
        (pending(FULL), None),
        (pending(NO_MATCH), None),
    ],
)
def test_a_pod_counts_only_for_causes_of_its_own_revision(pod, expected):
    assert verdict(pod) == expected


def test_an_unschedulable_pod_counts_if_the_new_template_is_the_cause():
    assert verdict(pending(FULL), new=template("2")) is None
    assert verdict(pending(FULL), new=template("3")) == DEADLINE
    assert verdict(pending(NO_MATCH), new=template(nodeSelector={"a": "b"})) == DEADLINE


def test_refused_pods_count_unless_a_quota_refuses_them():
    assert verdict(refusal='pods "a" is forbidden: violates PodSecurity') == DEADLINE
    assert verdict(refusal='pods "a" is forbidden: exceeded quota: q') is None


def test_nothing_counts_while_the_old_pods_fail_too():
    assert verdict(crashed(2), old=(crashed(1),)) is None

"""Which states of a new revision's pods are its own failure, and from when on."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import ConfigMap, Node, Pod, PodTemplateSpec, Secret
from pybernetes.contracts.auto_rollback import OVER_QUOTA
from pybernetes.machinery import errors
from pybernetes.services.controller.core.actions import Create
from pybernetes.services.controller.core.workloads.rollback_evidence import (
    Revision,
    Rollout,
    first_failure,
)
from pybernetes.services.controller.core.workloads.rollback_inputs import Inputs, Reference

START = datetime(2026, 1, 1, tzinfo=UTC)
DEADLINE = ("ProgressDeadlineExceeded", 600)
FULL = "0/2 nodes are available: 2 Insufficient cpu."
OVER = errors.Forbidden("any", details={"causes": [{"reason": OVER_QUOTA}]})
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
    *members: Pod,
    new: PodTemplateSpec | None = None,
    old: tuple[Pod, ...] = (),
    refusal: errors.ApiError | None = None,
    is_rollback: bool = False,
) -> tuple[str, float] | None:
    """Nothing that a template refers to exists."""
    create = Create(Pod, {})
    absent = {Reference(kind, "shared"): None for kind in (ConfigMap, Secret)}
    rollout = Rollout(
        judged=Revision(new or template(), members, None, lambda: create),
        alternative=Revision(template(), old, None, lambda: create),
        other_pods=old,
        is_rollback=is_rollback,
        is_refused=refusal is not None,
        nodes={"up": node("True"), "lost": node("Unknown")},
        inputs=Inputs(absent, [(create, refusal)]),
        started=START,
        deadline=timedelta(minutes=10),
        now=START + timedelta(minutes=10),
    )
    due = first_failure(rollout)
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
        (waiting("CreateContainerConfigError", 'configmap "shared" not found'), None),
        (waiting("RunContainerError"), ("RunContainerError", 20)),
        (pending(FULL), None),
        (pending(NO_MATCH), None),
    ],
)
def test_a_pod_counts_only_for_causes_of_its_own_revision(pod, expected):
    assert verdict(pod) == expected


def test_a_secret_that_only_the_new_revision_needs_counts():
    new = template(volumes=[{"name": "v", "secret": {"secretName": "shared"}}])
    assert verdict(waiting("ContainerCreating", "any"), new=new) == ("ConfigurationNotFound", 20)


def test_an_unschedulable_pod_counts_if_the_new_template_is_the_cause():
    assert verdict(pending(FULL), new=template("2")) is None
    assert verdict(pending(FULL), new=template("3")) == DEADLINE
    assert verdict(pending(NO_MATCH), new=template(nodeSelector={"a": "b"})) == DEADLINE


def test_refused_pods_count_unless_a_quota_refuses_them():
    named_like_a_quota = errors.Forbidden('pods "exceeded-quota-a" violates PodSecurity')
    assert verdict(refusal=named_like_a_quota) == DEADLINE
    assert verdict(refusal=OVER) is None


@pytest.mark.parametrize(("cpu", "expected"), [("500m", None), ("1", None), ("2", DEADLINE)])
def test_a_rollback_fails_for_lack_of_room_only_if_the_release_needs_less(cpu, expected):
    assert verdict(pending(FULL), new=template(cpu), is_rollback=True) == expected
    assert verdict(refusal=OVER, new=template(cpu), is_rollback=True) == expected


@pytest.mark.parametrize(("unready_s", "due_s"), [(0, 600), (30, 90)])
def test_a_rollback_gets_only_a_minute_if_its_pods_have_been_ready_before(unready_s, due_s):
    since = START + timedelta(seconds=unready_s)
    status = {
        "conditions": [{"type": "Ready", "status": "False", "lastTransitionTime": since}],
        "containerStatuses": [{"state": {"running": {"startedAt": START}}}],
    }
    pod = msgspec.convert({"spec": {"nodeName": "up"}, "status": status}, Pod)
    assert verdict(pod, is_rollback=True) == ("ProgressDeadlineExceeded", due_s)


def test_nothing_counts_while_the_old_pods_fail_too():
    assert verdict(crashed(2), old=(crashed(1),)) is None

"""The EvictionInProgress condition of a DeviceTaintRule.

A DeviceTaintRule taints the DRA devices that it selects. Its condition counts the pods that are yet
to be evicted. With the effect None it is a dry run, which counts the pods that would be evicted.

Source: Kubernetes pkg/controller/devicetainteviction. Differs: a restart of the controller changes
neither the result of a dry run nor the condition of a completed eviction.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.api.meta_v1 import Condition
from pybernetes.api.resource_v1 import DeviceTaintRule, ResourceClaim
from pybernetes.machinery import conditions, timestamps
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import device_taints

from ..actions import Action, Patch, tree_of
from . import eviction

CONDITION = "EvictionInProgress"
PERIOD = timedelta(seconds=10)
"""The shortest time between two updates for the same generation. Source: ruleStatusPeriod."""


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile."""

    rule: DeviceTaintRule
    claims: Sequence[ResourceClaim]
    """The ResourceClaims with a device that the rule selects."""
    users: Sequence[tuple[Pod, ResourceClaim]]
    """Each pod for which one of `claims` is reserved, paired with that claim."""
    published: int
    """For the effect None, the number of selected devices in ResourceSlices."""
    evicted: int
    """The number of pods that this process has evicted because of the rule."""
    now: datetime


def update_at(rule: DeviceTaintRule, now: datetime) -> datetime | None:
    """Return when the condition may be updated; None if it is final for this generation."""
    old = _current_condition(rule)
    if old is None or old.last_transition_time is None:
        return now
    return old.last_transition_time + PERIOD if rule.spec.taint.effect == "NoExecute" else None


def evicts(rule: DeviceTaintRule, pod: Pod, claim: ResourceClaim, now: datetime) -> bool:
    """Return whether the rule would evict a pod, now or later, if its effect were NoExecute."""
    devices = (
        device for device in eviction.devices_of(claim) if device_taints.selects(rule, device)
    )
    taint = msgspec.structs.replace(rule.spec.taint, effect="NoExecute")
    # Ask the eviction logic about the pod as if this taint were the only one.
    observed = eviction.Observed(
        pod,
        claims=(claim,),
        taints=dict.fromkeys(devices, (taint,)),
        is_eviction_pending=False,
        now=now,
    )
    return eviction.deadline(observed) is not None


def reconcile(observed: Observed) -> Iterator[Action]:
    """Write the condition if it differs. Even a new message updates its lastTransitionTime.

    Kubernetes: `maybeUpdateRuleStatus`.
    """
    rule = observed.rule
    now = observed.now
    reason, message = _describe(observed)
    if observed.evicted:
        evicted_text = _format_count(observed.evicted, "pod", "pods")
        message = f"{message} {evicted_text} evicted since starting the controller.".lstrip()
    old = _current_condition(rule)
    if old is not None:
        if (old.reason, old.message) == (reason, message):
            return
        if old.reason == "Completed" and reason == "NotStarted":
            return  # a restart has only reset the count of evicted pods
    updated_conditions = conditions.put(
        map(tree_of, rule.status.conditions),
        CONDITION,
        "True" if reason == "PodsPendingEviction" else "False",
        now=now,
        reason=reason,
        message=message,
        extra={
            "observedGeneration": rule.metadata.generation,
            "lastTransitionTime": timestamps.format(now),
        },
    )
    yield Patch(rule, {"status": {"conditions": updated_conditions}}, subresource="status")


def _describe(observed: Observed) -> tuple[str, str]:
    """Return the condition's reason and message. Kubernetes: `countPendingPods`."""
    rule = observed.rule
    pending = {
        (pod.metadata.namespace, pod.metadata.name)
        for pod, claim in observed.users
        if evicts(rule, pod, claim, observed.now)
    }
    namespaces_text = _format_count(
        len({namespace for namespace, _ in pending}), "namespace", "different namespaces"
    )
    match rule.spec.taint.effect:
        case "NoExecute" if pending:
            pods_text = _format_count(len(pending), "pod needs", "pods need")
            return "PodsPendingEviction", f"{pods_text} to be evicted in {namespaces_text}."
        case "NoExecute":
            return ("Completed" if observed.evicted else "NotStarted"), ""
        case "None":
            devices = (device for claim in observed.claims for device in eviction.devices_of(claim))
            allocated = sum(device_taints.selects(rule, device) for device in devices)
            published_text = _format_count(
                observed.published, "published device", "published devices"
            )
            allocated_text = _format_count(allocated, "allocated device", "allocated devices")
            pods_text = _format_count(len(pending), "pod", "pods")
            return "NoEffect", (
                f"{published_text} selected. {allocated_text} selected. "
                f"{pods_text} would be evicted in {namespaces_text} if the effect "
                "was NoExecute. This information will not be updated again. "
                "Recreate the DeviceTaintRule to trigger an update."
            )
        case _:
            return "OtherEffect", "Eviction only happens for the NoExecute effect."


def _current_condition(rule: DeviceTaintRule) -> Condition | None:
    """Return the condition, unless it is of an earlier generation."""
    wanted = (CONDITION, rule.metadata.generation)
    return next(
        (
            condition
            for condition in rule.status.conditions
            if (condition.type, condition.observed_generation) == wanted
        ),
        None,
    )


def _format_count(number: int, singular: str, plural: str) -> str:
    return f"{number} {singular if number == 1 else plural}"

"""Checks an eviction against a PodDisruptionBudget (PDB).

Source: Kubernetes pkg/registry/core/pod/storage/eviction.go.
"""

from dataclasses import replace
from datetime import datetime

from pybernetes.machinery import conditions, errors, timestamps
from pybernetes.machinery.errors import TooManyRequests
from pybernetes.machinery.resource import Json, Resource

from .. import meta, trees

RETRY_S = 10
"""Retry-After for a PDB that the disruption controller has not processed yet."""
TRIES_MAX = 20
"""Attempts when concurrent pod updates conflict with the eviction. Source: EvictionsRetry."""
DISRUPTED_PODS_MAX = 2000
"""Limit on status.disruptedPods: evictions whose pods have not been deleted yet."""

_VIOLATION_MESSAGE = "Cannot evict pod as it would violate the pod's disruption budget."
_TERMINAL_PHASES = ("Succeeded", "Failed")
_ALLOWED_CONDITION = "DisruptionAllowed"


def pins_version(options: Json) -> bool:
    """Return whether DeleteOptions have a resourceVersion precondition."""
    return bool(trees.text_at(options, "preconditions.resourceVersion"))


def with_version_precondition(options: Json, pod: Json) -> Json:
    """Add the pod's current resourceVersion to the DeleteOptions as a precondition."""
    version = trees.text_at(pod, "metadata.resourceVersion")
    preconditions = {**trees.dict_at(options, "preconditions"), "resourceVersion": version}
    return {**options, "preconditions": preconditions}


def with_disruption_target(pod: Json, options: Json, resource: Resource, now: datetime) -> Json:
    """Return the pod with the DisruptionTarget condition. Raises Conflict."""
    # The plural is replaced so that a Conflict's message names the kind, "Pod".
    meta.check_preconditions(
        options.get("preconditions"), pod, replace(resource, plural=resource.kind)
    )
    status = trees.dict_at(pod, "status")
    updated = conditions.put(
        trees.list_at(status, "conditions"),
        "DisruptionTarget",
        "True",
        now=now,
        reason="EvictionByEvictionAPI",
        message="Eviction API: evicting",
    )
    return {**pod, "status": {**status, "conditions": updated}}


def may_become_ready(pod: Json) -> bool:
    """Return whether a pod that ignores PDBs now could still become ready."""
    return (
        can_ignore_pdb(pod)
        and trees.text_at(pod, "status.phase") == "Pending"
        and not _is_terminating(pod)
    )


def can_ignore_pdb(pod: Json) -> bool:
    """Return whether a pod can be evicted regardless of PDBs: terminating, finished or pending."""
    return _is_terminating(pod) or trees.text_at(pod, "status.phase") in (
        *_TERMINAL_PHASES,
        "Pending",
    )


def _is_terminating(pod: Json) -> bool:
    return bool(trees.text_at(pod, "metadata.deletionTimestamp"))


def allows_unhealthy(pdb: Json, pod: Json) -> bool:
    """Return whether an unready pod may be evicted without using up a disruption."""
    if conditions.is_true(trees.list_at(pod, "status.conditions"), "Ready"):
        return False
    if trees.text_at(pdb, "spec.unhealthyPodEvictionPolicy") == "AlwaysAllow":
        return True
    desired = trees.int_at(pdb, "status.desiredHealthy")
    return 0 < desired <= trees.int_at(pdb, "status.currentHealthy")


def spend(pdb: Json, pod: str, now: datetime, resource: Resource) -> Json:
    """Decrement a PDB's disruptionsAllowed and add the pod to disruptedPods.

    Raises TooManyRequests if no disruption is allowed or the status is stale, and Forbidden if the
    status is invalid.
    """
    name = trees.name_of(pdb)
    status = dict(trees.dict_at(pdb, "status"))
    if trees.int_at(status, "observedGeneration") < trees.int_at(pdb, "metadata.generation"):
        raise stale_status_error(name)
    allowed = trees.int_at(status, "disruptionsAllowed")
    if allowed < 0:
        raise errors.forbidden(resource, name, "pdb disruptions allowed is negative")
    disrupted = trees.dict_at(status, "disruptedPods")
    if len(disrupted) > DISRUPTED_PODS_MAX:
        raise errors.forbidden(
            resource,
            name,
            "DisruptedPods map too big - too many evictions not confirmed by PDB controller",
        )
    if allowed == 0:
        raise _too_many_requests(f"The disruption budget {name} {_why_no_disruption(status)}")
    status["disruptionsAllowed"] = allowed - 1
    status["disruptedPods"] = {**disrupted, pod: timestamps.format(now)}
    if allowed == 1:  # this eviction uses up the last allowed disruption
        updated = conditions.put(
            trees.list_at(status, "conditions"),
            _ALLOWED_CONDITION,
            "False",
            now=now,
            reason="InsufficientPods",
            extra={"observedGeneration": trees.int_at(status, "observedGeneration")},
        )
        status["conditions"] = [{"message": "", **condition} for condition in updated]
    return {**pdb, "status": status}


def stale_status_error(pdb: str) -> TooManyRequests:
    """Return the error for a PDB whose status is not up to date."""
    message = f"The disruption budget {pdb} is still being processed by the server."
    return _too_many_requests(message, RETRY_S)


def _why_no_disruption(status: Json) -> str:
    """Explain why no disruption is allowed. The counts are unreliable after a failed sync."""
    healthy = trees.int_at(status, "currentHealthy")
    desired = trees.int_at(status, "desiredHealthy")
    condition = conditions.get(trees.list_at(status, "conditions"), _ALLOWED_CONDITION) or {}
    message = condition.get("message") if condition.get("status") == "False" else ""
    refusal = "does not allow evicting pods currently"
    if message and condition.get("reason") == "SyncFailed":
        return f"{refusal} because it failed sync: {message}"
    if healthy <= desired:
        return f"needs {desired} healthy pods and has {healthy} currently"
    return f"{refusal} ({condition.get('reason')}): {message}" if message else refusal


def _too_many_requests(message: str, retry_after_s: int = 0) -> TooManyRequests:
    """Build the 429 error. Without Retry-After, clients use their own backoff."""
    return TooManyRequests(
        _VIOLATION_MESSAGE,
        retry_after_s=retry_after_s,
        details={"causes": [{"reason": "DisruptionBudget", "message": message}]},
    )

"""The web console's `kubectl rollout history`, `undo` and `restart`, as patches.

Source: Kubernetes staging/src/k8s.io/kubectl/pkg/polymorphichelpers.
"""

from collections.abc import Iterable

from pybernetes.machinery import owners, well_known
from pybernetes.machinery.errors import BadRequest, Conflict, NotFound
from pybernetes.machinery.resource import Json, Resource

_REPLICA_SETS = Resource("apps", "v1", "ReplicaSet", "replicasets", namespaced=True)
_CONTROLLER_REVISIONS = Resource(
    "apps", "v1", "ControllerRevision", "controllerrevisions", namespaced=True
)
HISTORY = {
    "deployments.apps": _REPLICA_SETS,
    "statefulsets.apps": _CONTROLLER_REVISIONS,
    "daemonsets.apps": _CONTROLLER_REVISIONS,
}
"""The workload resources that support rollouts, and the resources that store their revisions."""

JSON_PATCH = "application/json-patch+json"
STRATEGIC_PATCH = "application/strategic-merge-patch+json"

_PREVIOUS = 0
_RESTARTED_AT = "kubectl.kubernetes.io/restartedAt"
_KEPT_ANNOTATIONS = (
    well_known.LAST_APPLIED,
    "deprecated.deployment.rollback.to",
    well_known.REVISION,
    well_known.REVISION_HISTORY,
    well_known.DESIRED_REPLICAS,
    well_known.MAX_REPLICAS,
)
"""The annotations that a Deployment keeps, instead of taking them from the old ReplicaSet."""


def history_of(workload: Json, candidates: Iterable[Json]) -> dict[int, Json]:
    """Return a workload's ReplicaSets or ControllerRevisions by revision, newest first."""
    by_revision = {}
    for candidate in candidates:
        # A ControllerRevision has its number in a field, and a ReplicaSet in an annotation.
        number = str(
            candidate.get("revision") or _annotations(candidate).get(well_known.REVISION, "")
        )
        if number.isdecimal() and owners.is_controlled_by(candidate, workload["metadata"]["uid"]):
            by_revision[int(number)] = candidate
    return dict(sorted(by_revision.items(), reverse=True))


def to_json(workload: Json, history: dict[int, Json]) -> list[Json]:
    """Return a workload's history as `Revision`s of static/protocol.d.ts."""
    matching = (number for number in history if _has_current_template(workload, history[number]))
    current = next(matching, max(history, default=None))  # the newest, if no template matches
    return [
        {
            "revision": number,
            "created": revision["metadata"]["creationTimestamp"],
            "images": [
                container.get("image", "")
                for container in _template(revision)["spec"]["containers"]
            ],
            "cause": _annotations(revision).get(well_known.CHANGE_CAUSE, ""),
            "current": number == current,
        }
        for number, revision in history.items()
    ]


def rollback(
    workload: Json, history: dict[int, Json], number: int
) -> tuple[str, Json | list[Json]]:
    """Return the content type and the body of the patch that rolls back to revision `number`.

    0 means the previous revision. Raises ApiError.
    """
    _require_unpaused(workload, "roll back")
    if number == _PREVIOUS:
        if len(history) < 2:
            raise NotFound("there is no earlier revision")
        _newest, number, *_ = history
    revision = history.get(number)
    if revision is None:
        raise NotFound(f"revision {number} is not in the history")
    if _is_controller_revision(revision):  # it holds the patch itself
        return STRATEGIC_PATCH, revision["data"]
    annotations = {
        **{k: v for k, v in _annotations(workload).items() if k in _KEPT_ANNOTATIONS},
        **{k: v for k, v in _annotations(revision).items() if k not in _KEPT_ANNOTATIONS},
    }
    return JSON_PATCH, [
        {"op": "replace", "path": "/spec/template", "value": _template(revision)},
        {"op": "add", "path": "/metadata/annotations", "value": annotations},
    ]


def restart(workload: Json, now: str) -> Json:
    """Return the merge patch that replaces all pods. Raises ApiError."""
    _require_unpaused(workload, "restart")
    if _annotations(workload["spec"]["template"]).get(_RESTARTED_AT) == now:
        raise Conflict("it was already restarted within the past second")
    return {"spec": {"template": {"metadata": {"annotations": {_RESTARTED_AT: now}}}}}


def _require_unpaused(workload: Json, verb: str) -> None:
    if workload["spec"].get("paused"):
        raise BadRequest(f"cannot {verb} a paused Deployment; run `kubectl rollout resume` first")


def _annotations(obj: Json) -> dict[str, str]:
    return obj.get("metadata", {}).get("annotations") or {}


def _is_controller_revision(revision: Json) -> bool:
    """Return True for a ControllerRevision, and False for a ReplicaSet."""
    return "data" in revision


def _template(revision: Json) -> Json:
    """Return a revision's pod template as it appeared in the workload."""
    source = revision["data"] if _is_controller_revision(revision) else revision
    template: Json = dict(source["spec"]["template"])
    template.pop("$patch", None)
    if not _is_controller_revision(revision):
        labels = dict(template["metadata"]["labels"])
        labels.pop("pod-template-hash", None)
        template["metadata"] = {**template["metadata"], "labels": labels}
    return template


def _has_current_template(workload: Json, revision: Json) -> bool:
    return bool(_template(revision) == workload["spec"]["template"])

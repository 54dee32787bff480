"""Chooses the pods that the web console evicts when it drains a node.

Source: Kubernetes staging/src/k8s.io/kubectl/pkg/drain/filters.go, with --ignore-daemonsets.
"""

from collections.abc import Iterable, Iterator

from pybernetes.machinery import owners, well_known
from pybernetes.machinery.errors import ApiError, Conflict
from pybernetes.machinery.resource import Json

NAMES_SHOWN_MAX = 20


def name_of(pod: Json) -> str:
    """Return `namespace/name`."""
    return f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"


def choose(pods: Iterable[Json], *, force: bool) -> list[Json]:
    """Return the pods to evict. Unless `force`, raises Conflict if data or a pod would be lost."""
    candidates = sorted((pod for pod in pods if not _is_skipped(pod)), key=name_of)
    refused = [
        f"{name_of(pod)} ({', '.join(losses)})"
        for pod in candidates
        if (losses := list(_losses(pod)))
    ]
    if refused and not force:
        more = len(refused) - NAMES_SHOWN_MAX
        names = ", ".join(refused[:NAMES_SHOWN_MAX]) + (f" and {more} more" if more > 0 else "")
        raise Conflict(f"these pods are evicted only with force: {names}")
    return candidates


def eviction(pod: Json) -> Json:
    """Return an Eviction with a UID precondition, so that a recreated pod is not evicted."""
    meta = pod["metadata"]
    return {
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": meta["name"], "namespace": meta["namespace"]},
        "deleteOptions": {"preconditions": {"uid": meta["uid"]}},
    }


def describe_refusal(pod: Json, error: ApiError) -> str:
    """Return why an eviction was refused; the causes name the PDB."""
    causes = [cause.get("message", "") for cause in error.details.get("causes") or ()]
    return f"{name_of(pod)}: {' '.join((error.message, *causes))}"


def _is_finished(pod: Json) -> bool:
    return pod.get("status", {}).get("phase") in ("Succeeded", "Failed")


def _is_skipped(pod: Json) -> bool:
    if well_known.MIRROR_POD in (pod["metadata"].get("annotations") or {}):
        return True
    return (owners.controller_of(pod) or {}).get("kind") == "DaemonSet" and not _is_finished(pod)


def _losses(pod: Json) -> Iterator[str]:
    """Yield what makes evicting a pod a loss: nothing recreates it, or it has local data."""
    if _is_finished(pod):
        return
    if owners.controller_of(pod) is None:
        yield "no controller"
    if any("emptyDir" in volume for volume in pod["spec"].get("volumes") or ()):
        yield "emptyDir"

"""The tolerations that admission plugins add to pods, and how tolerations are merged.

Source: Kubernetes pkg/util/tolerations, plugin/pkg/admission/{defaulttolerationseconds,
extendedresourcetoleration}.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json

from .. import trees
from ..resources.container_lists import containers
from ..resources.requirements import is_extended

NODE_FAILURE_TAINTS: Final = (well_known.NOT_READY, well_known.UNREACHABLE)
_NO_EXECUTE: Final = "NoExecute"


def missing(existing: Iterable[Json], seconds: int) -> list[Json]:
    """Return the default not-ready and unreachable tolerations that a pod lacks."""
    existing = list(existing)
    # A toleration without a key matches every key, and one without an effect every effect.
    return [
        {"key": key, "operator": "Exists", "effect": _NO_EXECUTE, "tolerationSeconds": seconds}
        for key in NODE_FAILURE_TAINTS
        if not any(
            toleration.get("key") in (key, None, "")
            and toleration.get("effect") in (_NO_EXECUTE, None, "")
            for toleration in existing
        )
    ]


def for_extended_resources(spec: Json) -> list[Json]:
    """Return a pod's tolerations, plus one for each extended resource that it requests."""
    resources = {
        name
        for container in containers(spec, "containers", "initContainers")
        for name in trees.dict_at(container, "resources.requests")
        if is_extended(name)
    }
    pod_tolerations = trees.list_at(spec, "tolerations")
    for key in sorted(resources):
        added = {"key": key, "operator": "Exists", "effect": "NoSchedule"}
        identity = _identity(added)
        if identity in map(_identity, pod_tolerations):
            pod_tolerations = [
                added if _identity(toleration) == identity else toleration
                for toleration in pod_tolerations
            ]
        else:
            pod_tolerations = [*pod_tolerations, added]
    return pod_tolerations


def merged(first: Sequence[Json], second: Sequence[Json]) -> list[Json]:
    """Merge two lists of tolerations, dropping those that another one covers."""
    combined = [*first, *second]
    result = list[Json]()
    for index, toleration in enumerate(combined):
        # Equal tolerations cover each other. Ignoring later copies keeps the first of them.
        later = (other for other in combined[index + 1 :] if other != toleration)
        if any(covers(other, toleration) for other in result):
            continue
        if not any(covers(other, toleration) for other in later):
            result.append(toleration)
    return result


def are_allowed(pod_tolerations: Sequence[Json], allowed: Sequence[Json]) -> bool:
    """Return whether every toleration is covered by an allowed one. An empty list allows all."""
    return not allowed or all(
        any(covers(allowed_toleration, toleration) for allowed_toleration in allowed)
        for toleration in pod_tolerations
    )


def covers(wide: Json, narrow: Json) -> bool:
    """Return whether `wide` tolerates every taint that `narrow` does."""
    if wide == narrow:
        return True
    key = wide.get("key") or ""
    effect = wide.get("effect") or ""
    uses_exists = wide.get("operator") == "Exists"
    matches_any_key = uses_exists and not key
    if (narrow.get("key") or "") != key and not matches_any_key:
        return False
    if effect and (narrow.get("effect") or "") != effect:
        return False
    forever = float("inf")
    wide_s = wide.get("tolerationSeconds", forever)
    narrow_s = narrow.get("tolerationSeconds", forever)
    if effect == _NO_EXECUTE and narrow_s > wide_s:
        return False
    if uses_exists:
        return True
    narrow_uses_equal = (narrow.get("operator") or "Equal") == "Equal"
    return narrow_uses_equal and (narrow.get("value") or "") == (wide.get("value") or "")


def _identity(toleration: Json) -> tuple[str, ...]:
    """Return the fields that identify a toleration, which are all but tolerationSeconds."""
    keys = ("key", "effect", "operator", "value")
    return tuple(toleration.get(key) or "" for key in keys)

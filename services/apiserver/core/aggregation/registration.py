"""The local APIServices, for the groups that this server serves itself.

Source: Kubernetes pkg/controlplane/apiserver/aggregator.go,
staging/src/k8s.io/kube-aggregator/pkg/controllers/autoregister.
"""

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Final

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import trees
from .conditions import LOCAL as LOCALLY_AVAILABLE
from .conditions import with_condition

MANAGED: Final = "kube-aggregator.kubernetes.io/automanaged"
"""The label on auto-registered APIServices. Its value is one of the next two."""
ON_START = "onstart"  # for a built-in group version, registered at startup
ALWAYS = "true"  # for a CRD's group version; the APIService is deleted once that is not served

_GROUP_PRIORITIES: Final = {
    "apiregistration.k8s.io": 20_000,
    "": 18_000,
    "apps": 17_800,
    "events.k8s.io": 17_750,
    "authentication.k8s.io": 17_700,
    "authorization.k8s.io": 17_600,
    "autoscaling": 17_500,
    "batch": 17_400,
    "certificates.k8s.io": 17_300,
    "networking.k8s.io": 17_200,
    "policy": 17_100,
    "rbac.authorization.k8s.io": 17_000,
    "storage.k8s.io": 16_800,
    "admissionregistration.k8s.io": 16_700,
    "apiextensions.k8s.io": 16_700,
    "scheduling.k8s.io": 16_600,
    "coordination.k8s.io": 16_500,
    "node.k8s.io": 16_300,
    "discovery.k8s.io": 16_200,
    "flowcontrol.apiserver.k8s.io": 16_100,
    "resource.k8s.io": 15_900,
    "storagemigration.k8s.io": 15_800,
}
_VERSION_PRIORITIES: Final = {
    ("", "v1"): 1,
    ("autoscaling", "v2"): 30,
    ("flowcontrol.apiserver.k8s.io", "v1"): 21,
}
_BUILT_IN_VERSION_PRIORITY: Final = 15
GROUP_PRIORITY: Final = 1_000
VERSION_PRIORITY: Final = 100
"""Priorities of the groups and versions that CRDs add."""
_UNREGISTERED: Final = frozenset({"apiregistration.k8s.io", "metrics.k8s.io"})
"""Not auto-registered: the APIService group itself, and metrics, which add-ons register."""


@dataclass(frozen=True, slots=True)
class Changes:
    """The changes needed to bring the local APIServices up to date."""

    missing: tuple[Json, ...]
    obsolete: tuple[str, ...]
    """Names of APIServices whose group version is no longer served."""
    status_updates: tuple[Json, ...]
    """Local APIServices that lacked the Available condition, with the condition set."""


def changes(
    built_in: Iterable[tuple[str, str]],
    custom: Iterable[tuple[str, str]],
    existing: Mapping[str, Json],
    now: datetime,
) -> Changes:
    """Compare the served (group, version) pairs with the existing APIServices, keyed by name."""
    desired = {f"{version}.{group}": (group, version, ALWAYS) for group, version in custom}
    desired |= {f"{version}.{group}": (group, version, ON_START) for group, version in built_in}
    missing = [
        _local_api_service(name, group, version, managed, now)
        for name, (group, version, managed) in sorted(desired.items())
        if name not in existing and group not in _UNREGISTERED
    ]
    obsolete = [
        name
        for name, apiservice in existing.items()
        if name not in desired and trees.labels_of(apiservice).get(MANAGED) == ALWAYS
    ]
    # An APIService without `spec.service` is local.
    status_updates = [
        with_condition(apiservice, LOCALLY_AVAILABLE, now)
        for name, apiservice in existing.items()
        if trees.at(apiservice, "spec.service") is None and name not in obsolete
    ]
    return Changes(
        missing=tuple(missing),
        obsolete=tuple(obsolete),
        status_updates=tuple(update for update in status_updates if update),
    )


def group_priority(group: str) -> int:
    """Return a local group's discovery priority; kubectl prefers higher values."""
    return _GROUP_PRIORITIES.get(group, GROUP_PRIORITY)


def _local_api_service(name: str, group: str, version: str, managed: str, now: datetime) -> Json:
    version_priority = VERSION_PRIORITY
    if group in _GROUP_PRIORITIES:
        version_priority = _VERSION_PRIORITIES.get((group, version), _BUILT_IN_VERSION_PRIORITY)
    spec: Json = {
        "groupPriorityMinimum": group_priority(group),
        "versionPriority": version_priority,
    }
    spec |= {"group": group, "version": version} if group else {"version": version}
    apiservice = with_condition({"spec": spec}, LOCALLY_AVAILABLE, now)
    assert apiservice is not None
    return {"metadata": {"name": name, "labels": {MANAGED: managed}}, **apiservice}

"""RBAC rules as grants of verbs on resources or paths, and whether they cover an access.

Source: Kubernetes pkg/apis/rbac/v1/evaluation_helpers.go.
"""

from collections.abc import Iterable, Iterator, Sequence

from pybernetes.machinery import fields, labels
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.fields import FieldSelector
from pybernetes.machinery.labels import Selector
from pybernetes.machinery.resource import Json

ALL = "*"


@dataclass(frozen=True, slots=True, kw_only=True)
class Access:
    """What somebody wants to do: to a resource, or (with a path) to something else."""

    verb: str
    group: str = ""
    resource: str = ""
    subresource: str = ""
    namespace: str = ""
    name: str = ""
    path: str = ""
    version: str = ""
    labels: Selector = labels.EVERYTHING
    fields: FieldSelector = fields.EVERYTHING
    """What the objects of a list, a watch or a deletion have in common."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """An opinion, and why."""

    allowed: bool
    reason: str = ""
    denied: bool = False
    """Nobody else is asked. Neither allowed nor denied: others should say."""


@dataclass(frozen=True, slots=True)
class ResourceGrant:
    """Verbs on resources of groups; of some names only, if there are any."""

    verbs: Sequence[str]
    groups: Sequence[str]
    resources: Sequence[str]
    names: Sequence[str] = ()

    def covers(self, access: Access) -> bool:
        """Return whether an access is among what is granted."""
        if access.path or not _holds(self.verbs, access.verb):
            return False
        if not _holds(self.groups, access.group):
            return False
        if self.names and access.name not in self.names:
            return False
        if ALL in self.resources:
            return True
        if not access.subresource:
            return access.resource in self.resources
        whole = f"{access.resource}/{access.subresource}"
        return whole in self.resources or f"*/{access.subresource}" in self.resources


@dataclass(frozen=True, slots=True)
class PathGrant:
    """Verbs on paths; a `*` at the end of a path stands for anything."""

    verbs: Sequence[str]
    paths: Sequence[str]

    def covers(self, access: Access) -> bool:
        """Return whether an access is among what is granted."""
        if not access.path or not _holds(self.verbs, access.verb):
            return False
        return any(path_covers(path, access.path) for path in self.paths)


Grant = ResourceGrant | PathGrant


def covers(grants: Iterable[Grant], access: Access) -> bool:
    """Return whether one of the grants covers an access."""
    return any(grant.covers(access) for grant in grants)


def path_covers(granted: str, wanted: str) -> bool:
    """Return whether a path, which may end with `*`, covers another one."""
    return granted == wanted or (granted.endswith(ALL) and wanted.startswith(granted.rstrip(ALL)))


def of_rules(rules: Iterable[Json]) -> Iterator[Grant]:
    """Yield what the rules of a role grant."""
    for rule in rules:
        verbs = tuple(rule.get("verbs") or ())
        if resources := rule.get("resources"):
            groups, names = rule.get("apiGroups") or (), rule.get("resourceNames") or ()
            yield ResourceGrant(verbs, tuple(groups), tuple(resources), tuple(names))
        if paths := rule.get("nonResourceURLs"):
            yield PathGrant(verbs, tuple(paths))


def rule(grant: Grant) -> Json:
    """Return a grant as a rule of a role."""
    if isinstance(grant, PathGrant):
        return {"verbs": list(grant.verbs), "nonResourceURLs": list(grant.paths)}
    return {
        "verbs": list(grant.verbs),
        "apiGroups": list(grant.groups),
        "resources": list(grant.resources),
        **({"resourceNames": list(grant.names)} if grant.names else {}),
    }


def _holds(granted: Sequence[str], wanted: str) -> bool:
    return wanted in granted or ALL in granted

"""RBAC rules as grants of verbs on resources or paths, and whether they cover an access.

Source: Kubernetes pkg/apis/rbac/v1/evaluation_helpers.go.
"""

from collections.abc import Iterable, Iterator, Sequence

from pybernetes.machinery import fields, labels
from pybernetes.machinery.fields import FieldSelector
from pybernetes.machinery.labels import Selector
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

ALL = "*"


@dataclass(frozen=True, slots=True, kw_only=True)
class Access:
    """Authorization attributes: a verb on a resource, or on a non-resource URL if `path` is set."""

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
    """The selectors of a list, watch or deletecollection request."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """An authorization decision and its reason."""

    allowed: bool
    reason: str = ""
    denied: bool = False
    """An explicit deny, which ends the chain. Neither allowed nor denied means no opinion."""
    error: str = ""
    """Why an authorizer could not decide, for example because its webhook is down."""


@dataclass(frozen=True, slots=True)
class ResourceGrant:
    """Verbs on resources of API groups, limited to `names` if it is not empty."""

    verbs: Sequence[str]
    groups: Sequence[str]
    resources: Sequence[str]
    names: Sequence[str] = ()

    def covers(self, access: Access) -> bool:
        if access.path or not _includes(self.verbs, access.verb):
            return False
        if not _includes(self.groups, access.group):
            return False
        if self.names and access.name not in self.names:
            return False
        if ALL in self.resources:
            return True
        if not access.subresource:
            return access.resource in self.resources
        full_name = f"{access.resource}/{access.subresource}"
        return full_name in self.resources or f"*/{access.subresource}" in self.resources


@dataclass(frozen=True, slots=True)
class PathGrant:
    """Verbs on non-resource URLs; a trailing `*` is a wildcard."""

    verbs: Sequence[str]
    paths: Sequence[str]

    def covers(self, access: Access) -> bool:
        if not access.path or not _includes(self.verbs, access.verb):
            return False
        return any(path_covers(path, access.path) for path in self.paths)


Grant = ResourceGrant | PathGrant
"""A parsed rule of a role."""


def covers(grants: Iterable[Grant], access: Access) -> bool:
    """Return whether one of the grants covers an access."""
    return any(grant.covers(access) for grant in grants)


def path_covers(granted: str, requested: str) -> bool:
    """Return whether a path, which may end with `*`, covers another one."""
    return granted == requested or (
        granted.endswith(ALL) and requested.startswith(granted.rstrip(ALL))
    )


def of_rules(rules: Iterable[Json]) -> Iterator[Grant]:
    """Convert RBAC PolicyRules to grants."""
    for rule in rules:
        verbs = tuple(rule.get("verbs") or ())
        if resources := rule.get("resources"):
            groups = rule.get("apiGroups") or ()
            names = rule.get("resourceNames") or ()
            yield ResourceGrant(verbs, tuple(groups), tuple(resources), tuple(names))
        if paths := rule.get("nonResourceURLs"):
            yield PathGrant(verbs, tuple(paths))


def rule(grant: Grant) -> Json:
    """Convert a grant to an RBAC PolicyRule."""
    if isinstance(grant, PathGrant):
        return {"verbs": list(grant.verbs), "nonResourceURLs": list(grant.paths)}
    return {
        "verbs": list(grant.verbs),
        "apiGroups": list(grant.groups),
        "resources": list(grant.resources),
        **({"resourceNames": list(grant.names)} if grant.names else {}),
    }


def _includes(granted: Sequence[str], requested: str) -> bool:
    return requested in granted or ALL in granted

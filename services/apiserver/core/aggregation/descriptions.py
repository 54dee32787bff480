"""Converts an extension API server's discovery to the aggregated discovery format.

Source: Kubernetes staging/src/k8s.io/kube-aggregator/pkg/apiserver/handler_discovery.go and
staging/src/k8s.io/apiserver/pkg/endpoints/installer.go (ConvertGroupVersionIntoToDiscovery).
"""

from typing import Any, Final

from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from .. import trees

AGGREGATED: Final = "APIGroupDiscoveryList"
ACCEPT: Final = ",".join(
    [
        *(
            f"application/json;g=apidiscovery.k8s.io;v={version};as={AGGREGATED}"
            for version in ("v2", "v2beta1")
        ),
        "application/json",
    ]
)
CURRENT, STALE = "Current", "Stale"


@dataclass(frozen=True, slots=True)
class Described:
    """A version of a group that another server answers for."""

    group: str
    version: str
    group_priority: int
    version_priority: int
    resources: tuple[Json, ...] = ()
    """As aggregated discovery lists them."""
    openapi: str = ""
    """Where its schema is, by its hash; empty: it has none."""
    is_current: bool = False
    """Whether the server has said so just now; else it is what it said before."""

    @property
    def root(self) -> str:
        """Return where the version begins."""
        return f"apis/{self.group}/{self.version}"

    @property
    def entry(self) -> Json:
        """Return what aggregated discovery says of the version."""
        found: Json = {"version": self.version}
        if self.resources:
            found["resources"] = list(self.resources)
        return {**found, "freshness": CURRENT if self.is_current else STALE}


def of_version(document: Json, group: str, version: str) -> tuple[Json, ...]:
    """Return what an aggregated document lists for a version, () if it has none."""
    for found in trees.items(document, "items"):
        if trees.name_of(found) == group:
            for each in trees.items(found, "versions"):
                if each.get("version") == version:
                    return tuple(map(_with_kinds, trees.items(each, "resources")))
    return ()


def schema_of(index: Json, root: str) -> str:
    """Return where an index of OpenAPI v3 has the schema of a version, "" without one."""
    return trees.text(trees.members(index, "paths").get(root), "serverRelativeURL")


def of_list(resources: Json) -> tuple[Json, ...]:
    """Return what an APIResourceList, as elder servers answer, says in the aggregated form."""
    found: dict[str, Json] = {}
    for each in sorted(trees.items(resources, "resources"), key=lambda one: "/" in one["name"]):
        name, _, part = each["name"].partition("/")
        scope = "Namespaced" if each.get("namespaced") else "Cluster"
        if not part:
            found[name] = _described(each, name, scope)
            continue
        parent = found.setdefault(name, {"resource": name, "scope": scope, "responseKind": _KIND})
        parent.setdefault("subresources", []).append(
            {"subresource": part, "responseKind": _kind(each), "verbs": each.get("verbs") or []}
        )
    return tuple(found.values())


_KIND: Final[Json] = {"group": "", "version": "", "kind": ""}


def _kind(found: Json) -> Json:
    return {key: found.get(key) or "" for key in _KIND}


def _described(found: Json, name: str, scope: str) -> Json:
    made: Json = {
        "resource": name,
        "responseKind": _kind(found),
        "scope": scope,
        "singularResource": found.get("singularName") or "",
        "verbs": found.get("verbs") or [],
    }
    optional: dict[str, Any] = {key: found.get(key) for key in ("shortNames", "categories")}
    return {**made, **{key: value for key, value in optional.items() if value}}


def _with_kinds(found: Json) -> Json:
    """Return a resource whose kinds are all there: some clients crash without."""
    parts = [
        {**each, "responseKind": each.get("responseKind") or _KIND}
        for each in trees.items(found, "subresources")
    ]
    made = {**found, "responseKind": found.get("responseKind") or _KIND}
    return {**made, "subresources": parts} if parts else made

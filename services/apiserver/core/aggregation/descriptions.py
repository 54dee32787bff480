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
class GroupVersionDiscovery:
    """Discovery information for a group version served by an extension API server."""

    group: str
    version: str
    group_priority: int
    version_priority: int
    resources: tuple[Json, ...] = ()
    """In the aggregated discovery format."""
    openapi: str = ""
    """The URL of its OpenAPI schema, including the hash; empty if it has none."""
    is_current: bool = False
    """Whether the latest discovery request succeeded; otherwise the data is stale."""

    @property
    def root(self) -> str:
        """The URL path prefix of the group version."""
        return f"apis/{self.group}/{self.version}"

    @property
    def entry(self) -> Json:
        """The version's entry in aggregated discovery."""
        found: Json = {"version": self.version}
        if self.resources:
            found["resources"] = list(self.resources)
        return {**found, "freshness": CURRENT if self.is_current else STALE}


def of_version(document: Json, group: str, version: str) -> tuple[Json, ...]:
    """Return a version's resources from an aggregated discovery document, or ()."""
    for found in trees.items(document, "items"):
        if trees.name_of(found) == group:
            for each in trees.items(found, "versions"):
                if each.get("version") == version:
                    return tuple(map(_with_kinds, trees.items(each, "resources")))
    return ()


def schema_of(index: Json, root: str) -> str:
    """Return a group version's schema URL from an OpenAPI v3 index, or ""."""
    return trees.text(trees.members(index, "paths").get(root), "serverRelativeURL")


def of_list(resources: Json) -> tuple[Json, ...]:
    """Convert a legacy APIResourceList to aggregated discovery resources."""
    found: dict[str, Json] = {}
    for each in sorted(trees.items(resources, "resources"), key=lambda one: "/" in one["name"]):
        name, _, part = each["name"].partition("/")
        scope = "Namespaced" if each.get("namespaced") else "Cluster"
        if not part:
            found[name] = _resource_entry(each, name, scope)
            continue
        parent = found.setdefault(name, {"resource": name, "scope": scope, "responseKind": _KIND})
        parent.setdefault("subresources", []).append(
            {"subresource": part, "responseKind": _kind(each), "verbs": each.get("verbs") or []}
        )
    return tuple(found.values())


_KIND: Final[Json] = {"group": "", "version": "", "kind": ""}


def _kind(found: Json) -> Json:
    return {key: found.get(key) or "" for key in _KIND}


def _resource_entry(found: Json, name: str, scope: str) -> Json:
    resource: Json = {
        "resource": name,
        "responseKind": _kind(found),
        "scope": scope,
        "singularResource": found.get("singularName") or "",
        "verbs": found.get("verbs") or [],
    }
    optional: dict[str, Any] = {key: found.get(key) for key in ("shortNames", "categories")}
    return {**resource, **{key: value for key, value in optional.items() if value}}


def _with_kinds(found: Json) -> Json:
    """Fill in missing responseKind fields, without which some clients crash."""
    parts = [
        {**each, "responseKind": each.get("responseKind") or _KIND}
        for each in trees.items(found, "subresources")
    ]
    resource = {**found, "responseKind": found.get("responseKind") or _KIND}
    return {**resource, "subresources": parts} if parts else resource

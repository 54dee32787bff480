"""Converts an extension API server's discovery to the aggregated discovery format.

Source: Kubernetes staging/src/k8s.io/kube-aggregator/pkg/apiserver/handler_discovery.go and
staging/src/k8s.io/apiserver/pkg/endpoints/installer.go (ConvertGroupVersionIntoToDiscovery).
"""

from typing import Any, Final

from pybernetes.formats.go_json import unmarshal
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import trees

AGGREGATED: Final = "APIGroupDiscoveryList"
"""The kind of an aggregated discovery document."""
ACCEPT: Final = (
    f"application/json;g=apidiscovery.k8s.io;v=v2;as={AGGREGATED},"
    f"application/json;g=apidiscovery.k8s.io;v=v2beta1;as={AGGREGATED},"
    "application/json"
)
"""The Accept header that asks for aggregated discovery, with the legacy format as a fallback."""
CURRENT = "Current"
STALE = "Stale"
_EMPTY_GVK: Final[Json] = {"group": "", "version": "", "kind": ""}

# The fields that we read from an extension API server's documents, for `unmarshal`. The public ones
# are for the code that fetches the documents.
_GVK: Final = {"group": str, "version": str, "kind": str}
_VERBS_AND_ALIASES: Final = {"verbs": [str], "shortNames": [str], "categories": [str]}
_RESOURCE: Final = {
    "resource": str,
    "responseKind": _GVK,
    "scope": str,
    "singularResource": str,
    **_VERBS_AND_ALIASES,
    "subresources": [
        {"subresource": str, "responseKind": _GVK, "acceptedTypes": [_GVK], "verbs": [str]}
    ],
}
_GROUP: Final = {
    "metadata": {"name": str},
    "versions": [{"version": str, "resources": [_RESOURCE]}],
}
GROUP_LIST: Final = {"kind": str, "items": [_GROUP]}
_RESOURCE_LIST: Final = {
    "kind": str,
    "apiVersion": str,
    "resources": [
        {"name": str, "singularName": str, "namespaced": bool, **_GVK, **_VERBS_AND_ALIASES}
    ],
}
SWAGGER: Final = {part: {str: object} for part in ("paths", "definitions", "parameters")}
OPENAPI_INDEX: Final = {"paths": {str: {"serverRelativeURL": str}}}


@dataclass(frozen=True, slots=True)
class GroupVersionDiscovery:
    """Discovery information for a group version served by an extension API server."""

    group: str
    version: str
    group_priority: int
    version_priority: int
    resources: tuple[Json, ...] = ()
    """The resources, in the aggregated discovery format."""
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
        version_entry: Json = {"version": self.version}
        if self.resources:
            version_entry["resources"] = list(self.resources)
        return {**version_entry, "freshness": CURRENT if self.is_current else STALE}


def resources_from_aggregated(document: Json, group: str, version: str) -> tuple[Json, ...]:
    """Return a version's resources from an aggregated discovery document, or ()."""
    for group_entry in trees.list_at(document, "items"):
        if trees.name_of(group_entry) == group:
            for version_entry in trees.list_at(group_entry, "versions"):
                if version_entry.get("version") == version:
                    return tuple(
                        map(_with_response_kinds, trees.list_at(version_entry, "resources"))
                    )
    return ()


def openapi_url_of(index: Json, root: str) -> str:
    """Return a group version's schema URL from an OpenAPI v3 index, or "".

    `root` is the group version's path, such as `apis/metrics.k8s.io/v1beta1`.
    """
    return trees.text_at(trees.dict_at(index, "paths").get(root), "serverRelativeURL")


def resources_from_legacy(document: Any) -> tuple[Json, ...]:
    """Convert a legacy APIResourceList to aggregated discovery resources. Raises ValueError."""
    listing = unmarshal(document, _RESOURCE_LIST)
    if listing.get("kind", "") not in ("", "APIResourceList"):
        raise ValueError(f"expected an APIResourceList, got {trees.gvk_text(listing)}")
    entries_by_name: dict[str, Json] = {}
    # Subresources come last, so that their parents exist by then.
    for api_resource in sorted(listing.get("resources", ()), key=_is_subresource):
        name, _, subresource = api_resource.get("name", "").partition("/")
        scope = "Namespaced" if api_resource.get("namespaced") else "Cluster"
        if not subresource:
            entries_by_name[name] = _resource_entry(api_resource, name, scope)
            continue
        parent = entries_by_name.setdefault(
            name, {"resource": name, "scope": scope, "responseKind": _EMPTY_GVK}
        )
        if parent["scope"] != scope:
            raise ValueError(f"the scope of {name}/{subresource} differs from that of {name}")
        parent.setdefault("subresources", []).append(
            {
                "subresource": subresource,
                "responseKind": _response_kind(api_resource),
                "verbs": api_resource.get("verbs") or [],
            }
        )
    return tuple(entries_by_name.values())


def _is_subresource(api_resource: Json) -> bool:
    return "/" in api_resource.get("name", "")


def _response_kind(api_resource: Json) -> Json:
    return {key: api_resource.get(key) or "" for key in ("group", "version", "kind")}


def _resource_entry(api_resource: Json, name: str, scope: str) -> Json:
    resource: Json = {
        "resource": name,
        "responseKind": _response_kind(api_resource),
        "scope": scope,
        "singularResource": api_resource.get("singularName") or "",
        "verbs": api_resource.get("verbs") or [],
    }
    for key in ("shortNames", "categories"):
        if api_resource.get(key):
            resource[key] = api_resource[key]
    return resource


def _with_response_kinds(entry: Json) -> Json:
    """Fill in missing responseKind fields, without which some clients crash."""
    subresources = [
        {**subresource, "responseKind": subresource.get("responseKind") or _EMPTY_GVK}
        for subresource in trees.list_at(entry, "subresources")
    ]
    resource = {**entry, "responseKind": entry.get("responseKind") or _EMPTY_GVK}
    return {**resource, "subresources": subresources} if subresources else resource

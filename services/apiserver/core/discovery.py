"""API discovery: the served groups, versions and resources, in every supported format.

The older format has one document for each group and version. The aggregated format lists all
resources in one document. A "remote" group version is one that an extension API server serves,
through an APIService.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/discovery, and KEP-3352.
"""

import base64
import hashlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol

import orjson

from pybernetes.machinery import api_versions
from pybernetes.machinery.resource import Json, Resource

from .aggregation.descriptions import GroupVersionDiscovery
from .aggregation.registration import VERSION_PRIORITY, group_priority
from .custom.kind import CustomResource
from .writing import convert

_CORE_GROUP = ""
_STORED_AS = {
    "CustomResourceDefinition": "v1beta1",
    "MutatingAdmissionPolicy": "v1beta1",
    "MutatingAdmissionPolicyBinding": "v1beta1",
}
"""Kinds that Kubernetes stores in an older version; this affects their storageVersionHash."""


class Subresource(Protocol):
    """A subresource, as the schema describes it."""

    @property
    def group(self) -> str:
        """Group of the kind that its requests carry."""
        ...

    @property
    def version(self) -> str:
        """Version of that kind."""
        ...

    @property
    def kind(self) -> str:
        """The kind that its requests carry."""
        ...

    @property
    def verbs(self) -> Sequence[str]:
        """The supported verbs."""
        ...


class Served(Protocol):
    """A resource that this server serves: a built-in `ResourceType` or a `CustomResource`."""

    @property
    def resource(self) -> Resource:
        """The group, version, kind and plural."""
        ...

    @property
    def singular(self) -> str:
        """The singular name."""
        ...

    @property
    def short_names(self) -> Sequence[str]:
        """The short names, such as `po`."""
        ...

    @property
    def categories(self) -> Sequence[str]:
        """The categories, such as `all`."""
        ...

    @property
    def verbs(self) -> Sequence[str]:
        """The supported verbs."""
        ...

    @property
    def subresources(self) -> Mapping[str, Subresource]:
        """Its subresources by name."""
        ...


class Discovery:
    """Builds all discovery documents. A change only invalidates its own group."""

    def __init__(self, served: Iterable[Served]) -> None:
        self._local: dict[str, dict[str, dict[str, Served]]] = {}
        """The resources of this server, by group, version and plural."""
        self._aggregated_json: dict[str, orjson.Fragment] = {}
        """The cached aggregated discovery JSON of each group."""
        self._remote: dict[str, GroupVersionDiscovery] = {}
        """Group versions of extension API servers, by APIService name."""
        self.add(served)

    def add(self, resource_types: Iterable[Served]) -> None:
        """Add resources to discovery."""
        for resource_type in resource_types:
            resource = resource_type.resource
            versions = self._local.setdefault(resource.group, {})
            versions.setdefault(resource.version, {})[resource.plural] = resource_type
            self._aggregated_json.pop(resource.group, None)

    def remove(self, group: str, plural: str) -> None:
        """Remove a resource from discovery, in all its versions."""
        versions = self._local.get(group, {})
        serving = [version for version, resources in versions.items() if plural in resources]
        for version in serving:
            del versions[version][plural]
            if not versions[version]:
                del versions[version]
        if not versions:
            self._local.pop(group, None)
        self._aggregated_json.pop(group, None)

    def describe(self, name: str, version_discovery: GroupVersionDiscovery | None) -> None:
        """Set the discovery data of an APIService, or remove it if `version_discovery` is None."""
        previous = self._remote.pop(name, None)
        if version_discovery is not None:
            self._remote[name] = version_discovery
        for affected in (previous, version_discovery):
            if affected is not None:
                self._aggregated_json.pop(affected.group, None)

    def schemas(self) -> Mapping[str, str]:
        """Return the OpenAPI URLs of extension API servers, by group version path."""
        return {remote.root: remote.openapi for remote in self._remote.values() if remote.openapi}

    def legacy_versions(self, server_address: str) -> Json:
        """Return `/api`: APIVersions. `server_address` is `host:port`, as clients reach it."""
        return {
            "kind": "APIVersions",
            "versions": self._versions(_CORE_GROUP),
            "serverAddressByClientCIDRs": [
                {"clientCIDR": "0.0.0.0/0", "serverAddress": server_address}
            ],
        }

    def group_list(self) -> Json:
        """Return `/apis`: APIGroupList."""
        groups = [self._api_group(group) for group in self._named_groups()]
        return {"kind": "APIGroupList", "apiVersion": "v1", "groups": groups}

    def group(self, group: str) -> Json | None:
        """Return `/apis/<group>`: APIGroup; None if there is no such group."""
        if not group or not self._versions(group):
            return None
        return {"kind": "APIGroup", "apiVersion": "v1", **self._api_group(group)}

    def resource_list(self, group: str, version: str) -> Json | None:
        """Return `/apis/<group>/<version>`: APIResourceList; None if there is no such version."""
        resource_types = self._local.get(group, {}).get(version)
        if resource_types is None:
            return None
        resources: list[Json] = []
        for _, resource_type in sorted(resource_types.items()):
            resources.append(_resource_entry(resource_type))
            resources += [
                _subresource_entry(resource_type, name, subresource)
                for name, subresource in resource_type.subresources.items()
            ]
        return {
            "kind": "APIResourceList",
            "apiVersion": "v1",
            "groupVersion": f"{group}/{version}" if group else version,
            "resources": resources,
        }

    def aggregated_legacy(self, version: str = "v2") -> Json:
        """Return `/api` in the aggregated form: the core group's resources."""
        return _discovery_list([self._aggregated_group(_CORE_GROUP)], version)

    def aggregated(self, version: str = "v2") -> Json:
        """Return `/apis` in the aggregated form: all groups with their resources."""
        groups = [self._aggregated_group(group) for group in self._named_groups()]
        return _discovery_list(groups, version)

    def _named_groups(self) -> list[str]:
        """Return all groups but the core group, highest priority first."""
        priorities = {remote.group: remote.group_priority for remote in self._remote.values()}
        priorities |= {group: group_priority(group) for group in self._local if group}
        return sorted(priorities, key=lambda group: (-priorities[group], group))

    def _versions(self, group: str) -> list[str]:
        """Return the versions of a group, preferred version first."""
        priorities = {
            version: remote.version_priority
            for version, remote in self._remote_versions(group).items()
        }
        priorities |= dict.fromkeys(self._local.get(group, {}), VERSION_PRIORITY)
        return sorted(
            priorities, key=lambda version: (-priorities[version], api_versions.rank(version))
        )

    def _remote_versions(self, group: str) -> dict[str, GroupVersionDiscovery]:
        """Return the versions of a group that extension API servers serve."""
        return {remote.version: remote for remote in self._remote.values() if remote.group == group}

    def _api_group(self, group: str) -> Json:
        versions = [
            {"groupVersion": f"{group}/{version}", "version": version}
            for version in self._versions(group)
        ]
        return {"name": group, "versions": versions, "preferredVersion": versions[0]}

    def _aggregated_group(self, group: str) -> orjson.Fragment:
        """Return a group's entry in aggregated discovery, as cached JSON."""
        fragment = self._aggregated_json.get(group)
        if fragment is None:
            encoded = orjson.dumps(self._build_aggregated_group(group))
            fragment = self._aggregated_json[group] = orjson.Fragment(encoded)
        return fragment

    def _build_aggregated_group(self, group: str) -> Json:
        local_versions = self._local.get(group, {})
        remote_versions = self._remote_versions(group)
        return {
            "metadata": {"name": group, "creationTimestamp": None},
            "versions": [
                _aggregated_version(version, local_versions[version])
                if version in local_versions
                else remote_versions[version].entry
                for version in self._versions(group)
            ],
        }


def _aggregated_version(version: str, resource_types: Mapping[str, Served]) -> Json:
    return {
        "version": version,
        "resources": [
            _aggregated_resource(resource_type)
            for _, resource_type in sorted(resource_types.items())
        ],
        "freshness": "Current",
    }


def _discovery_list(groups: list[orjson.Fragment], format_version: str) -> Json:
    return {
        "kind": "APIGroupDiscoveryList",
        "apiVersion": f"apidiscovery.k8s.io/{format_version}",
        "metadata": {},
        "items": groups,
    }


def _resource_entry(served: Served) -> Json:
    """Return a resource's entry in an APIResourceList."""
    resource_entry: Json = {
        "name": served.resource.plural,
        "singularName": served.singular,
        "namespaced": served.resource.namespaced,
        "kind": served.resource.kind,
        "verbs": list(served.verbs),
    }
    if served.short_names:
        resource_entry["shortNames"] = list(served.short_names)
    if served.categories:
        resource_entry["categories"] = list(served.categories)
    if "watch" in served.verbs:  # a resource that can be watched is a stored one
        resource = served.resource
        storage = (
            served.storage if isinstance(served, CustomResource) else convert.storage_of(resource)
        )
        resource_entry["storageVersionHash"] = storage_version_hash(storage)
    return resource_entry


def storage_version_hash(stored: Resource) -> str:
    """Return the storageVersionHash, which changes with the storage version."""
    version = _STORED_AS.get(stored.kind, stored.version)
    name = f"{stored.group}/{version}/{stored.kind}"
    return base64.b64encode(hashlib.sha256(name.encode()).digest()[:8]).decode()


def _subresource_entry(served: Served, name: str, subresource: Subresource) -> Json:
    """Return a subresource's entry in an APIResourceList."""
    subresource_entry: Json = {
        "name": f"{served.resource.plural}/{name}",
        "singularName": "",
        "namespaced": served.resource.namespaced,
        "kind": subresource.kind,
        "verbs": list(subresource.verbs),
    }
    if _has_other_group_version(served, subresource):
        subresource_entry["group"] = subresource.group
        subresource_entry["version"] = subresource.version
    return subresource_entry


def _aggregated_resource(served: Served) -> Json:
    """Return a resource's entry in aggregated discovery."""
    # The responseKind of a built-in resource leaves its group and version empty.
    is_custom = isinstance(served, CustomResource)
    resource_entry: Json = {
        "resource": served.resource.plural,
        "responseKind": {
            "group": served.resource.group if is_custom else "",
            "version": served.resource.version if is_custom else "",
            "kind": served.resource.kind,
        },
        "scope": "Namespaced" if served.resource.namespaced else "Cluster",
        "singularResource": served.singular,
        "verbs": list(served.verbs),
    }
    if served.short_names:
        resource_entry["shortNames"] = list(served.short_names)
    if served.categories:
        resource_entry["categories"] = list(served.categories)
    if served.subresources:
        resource_entry["subresources"] = [
            {
                "subresource": name,
                "responseKind": _response_kind(served, subresource),
                "verbs": list(subresource.verbs),
            }
            for name, subresource in served.subresources.items()
        ]
    return resource_entry


def _response_kind(served: Served, subresource: Subresource) -> Json:
    is_custom = isinstance(served, CustomResource)
    shows_group_version = is_custom or _has_other_group_version(served, subresource)
    return {
        "group": subresource.group if shows_group_version else "",
        "version": subresource.version if shows_group_version else "",
        "kind": subresource.kind,
    }


def _has_other_group_version(served: Served, subresource: Subresource) -> bool:
    """Return whether a subresource's kind is in another group version, as Scale is.

    An empty group and version count as those of the parent resource.
    """
    group_version = (served.resource.group, served.resource.version)
    return (subresource.group, subresource.version) not in (group_version, ("", ""))

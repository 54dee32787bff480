"""The resources that this server serves: built-in ones and those of CRDs.

The full scheme has more than is served, so it is trimmed to what the server implements, and to what
exists in the Kubernetes release that the server emulates.
"""

import dataclasses
from collections.abc import Iterator, Sequence

from pybernetes.machinery.errors import MethodNotAllowed, NotFound
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.schema.scheme import ResourceType, Scheme

from .custom import deprecation
from .custom.catalogue import Catalogue
from .custom.definition import Definition
from .custom.kind import CustomResource
from .emulation.strategies import STRATEGIES, OlderResource

_IMPLEMENTED_SUBRESOURCES = frozenset(
    {
        "approval",
        "attach",
        "binding",
        "ephemeralcontainers",
        "eviction",
        "exec",
        "finalize",
        "log",
        "portforward",
        "proxy",
        "resize",
        "scale",
        "status",
        "token",
    }
)

_DEPRECATION_WARNINGS = {
    ("", "v1", "componentstatuses"): "v1 ComponentStatus is deprecated in v1.19+",
    ("", "v1", "endpoints"): (
        "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice"
    ),
}

_ADDON_GROUPS = ("autoscaling.k8s.io", "metrics.k8s.io")

STREAMED = frozenset({"attach", "exec", "log", "portforward", "proxy"})
"""Subresources that are HTTP streams. Their verbs never apply to the parent object."""

NOT_FOUND_TEXT = "the server could not find the requested resource"
NOT_ALLOWED_TEXT = "the server does not allow this method on the requested resource"


class _TrimmedScheme(Scheme):
    """A scheme with only the resources and subresources that are served in a release."""

    def __init__(self, full_scheme: Scheme, release: Release, *, addons: bool) -> None:
        super().__init__(full_scheme.types)
        resource_types = [
            resource_type
            for resource_type in _resources_of_release(full_scheme, release)
            if addons or resource_type.resource.group not in _ADDON_GROUPS
        ]
        # These replace the indexes from which the base class answers lookups.
        self._by_plural = {
            (*_group_version(resource_type), resource_type.resource.plural): resource_type
            for resource_type in resource_types
        }
        self._by_kind = {
            (*_group_version(resource_type), resource_type.resource.kind): resource_type
            for resource_type in resource_types
        }


def _group_version(served: ResourceType) -> tuple[str, str]:
    return served.resource.group, served.resource.version


def _is_named_group(group_version: tuple[str, str]) -> bool:
    """Return whether a group version lies outside the core group, whose name is empty."""
    group, _ = group_version
    return bool(group)


class ServedResources:
    """The served resources, by group, version and plural."""

    def __init__(self, scheme: Scheme, release: Release = DEFAULT, *, addons: bool = True) -> None:
        self.release = release
        self.scheme: Scheme = _TrimmedScheme(scheme, release, addons=addons)
        """The built-in resources."""
        storage_release = Release(max(release.minor, DEFAULT.minor))
        self.stored = (
            self.scheme
            if release == storage_release
            else _TrimmedScheme(scheme, storage_release, addons=addons)
        )
        """The built-in resources that can be stored, including those that an older release lacks.

        For example, ClusterIPs are stored as IPAddresses even in a release that serves none.
        """
        self._built_in = {
            (resource_type.resource.group, resource_type.resource.plural)
            for resource_type in self.stored.resources()
        }
        self.custom = Catalogue()
        """The custom resources, which change with CRDs."""

    def all(self) -> Sequence[ResourceType]:
        """Return every resource served."""
        custom = (
            resource_type
            for definition in self.custom.definitions.values()
            if self.adds(definition)
            for resource_type in self.custom.discoverable(definition)
        )
        return (*self.scheme.resources(), *custom)

    def group_versions(self) -> Sequence[tuple[str, str]]:
        """Return every (group, version) that has a resource; the core group first."""
        pairs = (
            (resource_type.resource.group, resource_type.resource.version)
            for resource_type in self.all()
        )
        return tuple(sorted(dict.fromkeys(pairs), key=_is_named_group))

    def adds(self, definition: Definition) -> bool:
        """Return whether a CRD defines a resource that is not built in."""
        return not self.is_built_in(definition.group, definition.names.plural)

    def is_built_in(self, group: str, plural: str) -> bool:
        """Return whether a resource is built in; a CRD with its name has no effect."""
        return (group, plural) in self._built_in

    def at(self, group: str, version: str, plural: str) -> ResourceType | None:
        """Return a resource, or None."""
        resource_type = self.scheme.by_plural(group, version, plural)
        if resource_type is None and (group, plural) not in self._built_in:
            return self.custom.at(group, version, plural)
        return resource_type

    def by_kind(self, group: str, version: str, kind: str) -> ResourceType | None:
        """Return the resource type of a kind, or None."""
        resource_type = self.scheme.by_kind(group, version, kind)
        if resource_type is not None:
            return resource_type
        target = (group, version, kind)
        for resource_type in self.all():
            resource = resource_type.resource
            if (resource.group, resource.version, resource.kind) == target:
                return resource_type
        return None

    def find(self, group: str, version: str, plural: str) -> ResourceType:
        """Return a resource. Raises NotFound."""
        resource_type = self.at(group, version, plural)
        if resource_type is None:
            raise NotFound(NOT_FOUND_TEXT)
        return resource_type


def check_verb(served: ResourceType, subresource: str, verb: str) -> None:
    """Raise MethodNotAllowed for an unsupported verb, NotFound for an unknown subresource."""
    verbs: tuple[str, ...] = served.verbs
    if subresource:
        if subresource not in served.subresources:
            raise NotFound(NOT_FOUND_TEXT)
        verbs = () if subresource in STREAMED else served.subresources[subresource].verbs
    if verb not in verbs:
        raise MethodNotAllowed(NOT_ALLOWED_TEXT)


def deprecation_warning(served: ResourceType, release: Release) -> str:
    """Return the warning for every request to a deprecated resource; empty for others."""
    if isinstance(served, CustomResource):
        return deprecation.warning(served.definition, served.resource)
    resource = served.resource
    text = _DEPRECATION_WARNINGS.get((resource.group, resource.version, resource.plural), "")
    if not text:
        return ""
    # The result is empty if the emulated release does not send this warning yet.
    return "".join(release.warnings([text]))


def _resources_of_release(scheme: Scheme, release: Release) -> Iterator[ResourceType]:
    """Yield the resources that a release serves, each with only its served subresources."""
    # These resources, named "group/plural", need an older strategy, because the release lacks a
    # feature of theirs.
    with_older_strategy = release.without("strategies")
    for resource_type in scheme.resources():
        group = resource_type.resource.group
        plural = resource_type.resource.plural
        if not release.serves(group, plural, resource_type.resource.version):
            continue
        fields = {
            field.name: getattr(resource_type, field.name)
            for field in dataclasses.fields(resource_type)
        }
        fields["subresources"] = {
            name: subresource
            for name, subresource in sorted(resource_type.subresources.items())
            if name in _IMPLEMENTED_SUBRESOURCES and release.serves(group, f"{plural}/{name}")
        }
        qualified_name = f"{group}/{plural}".removeprefix("/")
        if qualified_name in with_older_strategy:
            yield OlderResource(**fields, strategy=STRATEGIES[qualified_name])
        else:
            yield ResourceType(**fields)

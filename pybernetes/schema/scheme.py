"""The scheme: the registry that finds each kind's type and resource, with its names and scope.

The types are read from `kube.fds`, a compiled FileDescriptorSet.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from pathlib import Path

from pybernetes.machinery.resource import Resource
from pybernetes.primitives.dataclass import dataclass

from .types import Subresource, Type, Types

PROTOS = Path(__file__).with_name("protos")

_LIST_SUFFIX = "List"


@dataclass(frozen=True, slots=True, eq=False)
class ResourceType:
    """A resource that is served: its names, what it supports, and the type of its objects."""

    resource: Resource
    singular: str
    short_names: tuple[str, ...]
    categories: tuple[str, ...]
    verbs: tuple[str, ...]
    subresources: Mapping[str, Subresource]
    type: Type
    list_kind: str


class Scheme:
    """An index of the kinds and resources that the API's protobuf definitions declare."""

    def __init__(self, types: Types) -> None:
        self.types = types
        # The keys are (group, version, kind), except in `_by_plural`: (group, version, plural).
        self._kinds: dict[tuple[str, str, str], Type] = {}
        self._by_plural: dict[tuple[str, str, str], ResourceType] = {}
        self._by_kind: dict[tuple[str, str, str], ResourceType] = {}
        for type_ in types:
            if type_.kind is None:
                continue
            self._kinds[type_.group, type_.version, type_.short_name] = type_
            if type_.kind.plural:  # a kind such as Scale has no resource of its own
                resource_type = _resource_type(type_)
                self._by_plural[type_.group, type_.version, type_.kind.plural] = resource_type
                self._by_kind[type_.group, type_.version, type_.short_name] = resource_type

    def type_of(self, served: ResourceType, subresource: str) -> Type:
        """The type of the objects of a resource, or of one of its subresources."""
        definition = served.subresources.get(subresource)
        if definition is None or not definition.version or definition.kind == served.resource.kind:
            return served.type
        return self._kinds[definition.group, definition.version, definition.kind]

    def resources(self) -> Sequence[ResourceType]:
        """Every resource, group by group."""
        return tuple(self._by_plural.values())

    def group_versions(self) -> Sequence[tuple[str, str]]:
        """Every (group, version) that has a resource; the core group first."""
        pairs = dict.fromkeys((group, version) for group, version, _ in self._by_plural)
        return tuple(sorted(pairs, key=lambda pair: pair[0] != ""))

    def by_plural(self, group: str, version: str, plural: str) -> ResourceType | None:
        """The resource with this plural name."""
        return self._by_plural.get((group, version, plural))

    def by_kind(self, group: str, version: str, kind: str) -> ResourceType | None:
        """The resource that holds objects of a kind."""
        return self._by_kind.get((group, version, kind))

    def only(self, resources: Iterable[ResourceType], kinds: Iterable[Type] = ()) -> Scheme:
        """Return a scheme that serves only these resources, with these additional kinds."""
        subset = object.__new__(Scheme)  # `__init__` would register every resource
        subset.types = self.types
        subset._by_plural = {}
        subset._by_kind = {}
        for resource_type in resources:
            resource = resource_type.resource
            subset._by_plural[resource.group, resource.version, resource.plural] = resource_type
            subset._by_kind[resource.group, resource.version, resource.kind] = resource_type
        added = {(type_.group, type_.version, type_.short_name): type_ for type_ in kinds}
        subset._kinds = {**self._kinds, **added}
        return subset

    def kind(self, group: str, version: str, kind: str) -> Type | None:
        """The type of a kind, also of those that no resource holds, such as Scale or PodList.

        The kinds of meta/v1 (Status, DeleteOptions) are found under `v1` without a group.
        """
        kind_type = self._kinds.get((group, version, kind))
        if kind_type is None and not group:
            kind_type = self._kinds.get(("meta.k8s.io", version, kind))
        return kind_type


@cache
def load() -> Scheme:
    """The scheme of the bundled protos; loaded once."""
    return Scheme(Types((PROTOS / "kube.fds").read_bytes()))


@cache
def without(fields: frozenset[str]) -> Scheme:
    """Return the scheme of an older release, which lacks these fields.

    A field is named like `core.v1.PodSpec.resources`.
    """
    return Scheme(load().types.without(fields)) if fields else load()


def _resource_type(type_: Type) -> ResourceType:
    rules = type_.kind
    assert rules is not None
    resource = Resource(
        type_.group, type_.version, type_.short_name, rules.plural, rules.namespaced
    )
    return ResourceType(
        resource=resource,
        singular=rules.singular,
        short_names=rules.short_names,
        categories=rules.categories,
        verbs=rules.verbs,
        subresources=rules.subresources,
        type=type_,
        list_kind=type_.short_name + _LIST_SUFFIX,
    )

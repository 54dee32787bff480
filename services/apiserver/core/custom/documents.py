"""Builds the OpenAPI documents for the groups and versions that have CRDs."""

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, Protocol

from pybernetes.machinery.resource import Json
from pybernetes.schema import openapi
from pybernetes.schema.published import Published
from pybernetes.schema.scheme import ResourceType, Scheme

from .kind import CustomResource
from .openapi import published_kinds

_FORMAT_VERSION: Final = "1"
"""Format version: bump it when the same CRDs produce a different document."""


class Served(Protocol):
    """A registry of served resources."""

    def all(self) -> Sequence[ResourceType]:
        """Return every resource."""
        ...


def resources(registry: Served) -> Iterator[CustomResource]:
    """Yield the custom resources that are served."""
    return (served for served in registry.all() if isinstance(served, CustomResource))


def by_version(registry: Served) -> Mapping[tuple[str, str], list[CustomResource]]:
    """Return the custom resources by group and version."""
    grouped: dict[tuple[str, str], list[CustomResource]] = {}
    for served in resources(registry):
        grouped.setdefault((served.resource.group, served.resource.version), []).append(served)
    return grouped


def digest(custom: Iterable[CustomResource]) -> str:
    """Return a hash that changes whenever one of the CRDs does."""
    definitions = sorted((served.definition.uid, served.definition.generation) for served in custom)
    return hashlib.sha512(f"{_FORMAT_VERSION} {definitions}".encode()).hexdigest().upper()


def document(scheme: Scheme, custom: Sequence[CustomResource], group: str, version: str) -> Json:
    """Return the OpenAPI document of a group version, including its built-in resources."""
    group_version = (group, version)
    built_in = [
        served
        for served in scheme.resources()
        if (served.resource.group, served.resource.version) == group_version
    ]
    return openapi.document(scheme_with(scheme.only(built_in), custom), group, version)


def scheme_with(scheme: Scheme, custom: Iterable[CustomResource]) -> Scheme:
    """Return the scheme extended with the custom resources' published OpenAPI types."""
    resource_types: list[ResourceType] = list(scheme.resources())
    kinds: list[Published] = []
    for served in custom:
        definition = served.definition
        version = served.resource.version
        selectable_fields = next(
            crd_version.selectable
            for crd_version in definition.versions
            if crd_version.name == version
        )
        # These are the OpenAPI types of the kind and of its list, such as Widget and WidgetList.
        kind, list_kind = published_kinds(
            served, partial(definition.schema, version), selectable_fields
        )
        kinds += (kind, list_kind)
        resource_types.append(
            ResourceType(
                resource=served.resource,
                singular=served.singular,
                short_names=served.short_names,
                categories=served.categories,
                verbs=served.verbs,
                subresources=served.subresources,
                type=kind,
                list_kind=served.list_kind,
            )
        )
    return scheme.only(resource_types, kinds)

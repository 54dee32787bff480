"""OpenAPI documents for the groups and versions that have CRDs."""

import hashlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Final, Protocol

from pybernetes.machinery.resource import Json
from pybernetes.schema import openapi
from pybernetes.schema.published import Published
from pybernetes.schema.scheme import ResourceType, Scheme

from .kind import CustomResource
from .openapi import published

_FORMAT_VERSION: Final = "1"
"""Format version: bump it when the same CRDs produce a different document."""


class Served(Protocol):
    """A registry of served resources."""

    def all(self) -> Sequence[ResourceType]:
        """Return every resource."""
        ...


def resources(resource_types: Served) -> Iterator[CustomResource]:
    """Yield the custom resources that are served."""
    return (each for each in resource_types.all() if isinstance(each, CustomResource))


def by_version(resource_types: Served) -> Mapping[tuple[str, str], list[CustomResource]]:
    """Return the custom resources by group and version."""
    grouped: dict[tuple[str, str], list[CustomResource]] = {}
    for each in resources(resource_types):
        grouped.setdefault((each.resource.group, each.resource.version), []).append(each)
    return grouped


def digest(custom: Iterable[CustomResource]) -> str:
    """Return a hash that changes whenever one of the CRDs does."""
    definitions = sorted((each.definition.uid, each.definition.generation) for each in custom)
    return hashlib.sha512(f"{_FORMAT_VERSION} {definitions}".encode()).hexdigest().upper()


def document(scheme: Scheme, custom: Sequence[CustomResource], group: str, version: str) -> Json:
    """Return the OpenAPI document of a group version, including its built-in resources."""
    group_version = (group, version)
    built_in = [
        each
        for each in scheme.resources()
        if (each.resource.group, each.resource.version) == group_version
    ]
    return openapi.document(scheme_with(scheme.only(built_in), custom), group, version)


def scheme_with(scheme: Scheme, custom: Iterable[CustomResource]) -> Scheme:
    """Return the scheme extended with the custom resources' published OpenAPI types."""
    resource_types: list[ResourceType] = list(scheme.resources())
    kinds: list[Published] = []
    for each in custom:
        definition = each.definition
        version = each.resource.version
        selectable = next(v.selectable for v in definition.versions if v.name == version)
        published_schemas = published(each, partial(definition.schema, version), selectable)
        kinds += published_schemas
        resource_types.append(
            ResourceType(
                resource=each.resource,
                singular=each.singular,
                short_names=each.short_names,
                categories=each.categories,
                verbs=each.verbs,
                subresources=each.subresources,
                type=published_schemas[0],
                list_kind=each.list_kind,
            )
        )
    return scheme.only(resource_types, kinds)

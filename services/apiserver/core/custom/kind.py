"""One version of a CRD as a kind that the generic request handlers can serve.

The functions below convert objects between that version and the storage version. They may raise
`Unconverted` (see `versions`).

Reads must show an object as `Definition.restored` returns it. For most objects, the stored bytes
are known to be just that, and are not parsed.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

import orjson

from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema.custom import CustomType
from pybernetes.schema.scheme import ResourceType
from pybernetes.schema.types import SUBRESOURCE_VERBS, Subresource, Type

from ..watching.entry import Entry
from . import spelling
from .definition import Definition, Version
from .strategy import CustomStrategy

VERBS: Final = ("delete", "deletecollection", "get", "list", "patch", "create", "update", "watch")
_METADATA_KEY: Final = b'"metadata":'


@dataclass(frozen=True, slots=True, eq=False)
class CustomResource(ResourceType):
    """A served version of a CRD."""

    type: CustomType
    definition: Definition
    strategy: CustomStrategy
    storage: Resource
    """The resource in the storage version."""
    head: bytes
    """The start of an object's JSON in this version: `{"kind":"Cat","apiVersion":"a.io/v1",`."""
    form: str
    """The key under which `Entry.form` caches an object's JSON in this version.

    It includes the CRD's revision, so that a change of the CRD invalidates the cached JSON.
    """


def served_by(definition: Definition) -> Iterator[CustomResource]:
    """Yield the served versions of a CRD, under its accepted names."""
    for version in definition.versions:
        if version.is_served:
            yield _custom_resource(definition, version)


def stored_by(definition: Definition) -> CustomResource:
    """Return the storage version, whether it is served or not."""
    return _custom_resource(definition, definition.stored)


def _custom_resource(definition: Definition, version: Version) -> CustomResource:
    names = definition.accepted

    def resource_in(version: Version) -> Resource:
        return Resource(
            definition.group, version.name, names.kind, names.plural, definition.namespaced
        )

    resource = resource_in(version)
    type_ = CustomType(resource, lambda: definition.objects.handling(version.name))
    return CustomResource(
        resource=resource,
        singular=names.singular,
        short_names=names.short_names,
        categories=names.categories,
        verbs=VERBS,
        subresources=_subresources(resource, version),
        type=type_,
        list_kind=names.list_kind,
        definition=definition,
        strategy=CustomStrategy(version, type_),
        storage=resource_in(definition.stored),
        head=b'{"kind":"%b","apiVersion":"%b",'
        % (resource.kind.encode(), resource.api_version.encode()),
        form=f"{resource.api_version} {definition.changed_at}",
    )


def _subresources(resource: Resource, version: Version) -> dict[str, Subresource]:
    subresources = {}
    if version.has_status:
        subresources["status"] = Subresource(
            resource.group, resource.version, resource.kind, SUBRESOURCE_VERBS
        )
    if version.scale is not None:
        subresources["scale"] = Subresource("autoscaling", "v1", "Scale", SUBRESOURCE_VERBS)
    return subresources


def to_storage(obj: Json, served: CustomResource, *, is_coerced: bool = True) -> Json:
    """Convert an object to the storage version and apply that version's defaults.

    `is_coerced` says that the object is pruned and defaulted by the served version's schema.
    Raises Unconverted.
    """
    versions = served.definition.objects
    converted = versions.converted(obj, served.storage.api_version)
    is_same_schema = versions.differ_only_in_name(served.resource.version, served.storage.version)
    if not (is_coerced and is_same_schema):
        has_status = "status" in converted
        versions.prune_and_default(converted)
        if not has_status:  # reads supply it
            converted.pop("status", None)
    return converted


def from_storage(obj: Json, served: CustomResource) -> Json:
    """Convert a stored object to the served version, applying the current schema.

    Raises Unconverted.
    """
    definition = served.definition
    return definition.objects.converted(definition.restored(obj), served.resource.api_version)


def in_version(obj: Json, api_version: str, served: CustomResource) -> tuple[Type, Json] | None:
    """Convert an object to a version such as `example.com/v1`, and return it with its type.

    Returns None if the CRD has no such version. Raises Unconverted.
    """
    group, _, version = api_version.rpartition("/")
    definition = served.definition
    has_version = any(candidate.name == version for candidate in definition.versions)
    if group != definition.group or not has_version:
        return None
    resource = replace(served.resource, version=version)
    type_ = CustomType(resource, lambda: definition.objects.handling(version))
    return type_, definition.objects.converted(obj, api_version)


def json_of(entry: Entry, served: CustomResource) -> bytes:
    """Return a stored object's JSON in the served version; usually the stored bytes as they are.

    Raises Unconverted.
    """
    definition = served.definition
    if entry.written_at <= definition.changed_at:  # the current schema has to be applied to it
        return entry.form(served.form, lambda raw: _restored_json(raw, served))
    raw = entry.raw
    if raw.startswith(served.head) and not definition.defaults_status:
        return raw
    return entry.form(served.form, lambda raw: written(raw, served))


def _restored_json(raw: bytes, served: CustomResource) -> bytes:
    stored = orjson.loads(raw)
    versions = served.definition.objects
    versions.prune_and_default(stored)
    return _converted_json(stored, raw, served)


def _converted_json(obj: Json, raw: bytes, served: CustomResource) -> bytes:
    """Encode an object in the served version. `raw` is its stored JSON."""
    converted = served.definition.objects.converted(obj, served.resource.api_version)
    return orjson.dumps(spelling.spelled(converted, raw))


def written(raw: bytes, served: CustomResource) -> bytes:
    """Return the JSON of an object that has just been written, in the version that is served.

    Raises Unconverted.
    """
    definition = served.definition
    if definition.defaults_status and definition.lacks_default_status(orjson.loads(raw)):
        return _restored_json(raw, served)
    if raw.startswith(served.head):  # it is stored in the served version
        return raw
    if definition.objects.differ_only_in_name(served.storage.version, served.resource.version):
        # Only the apiVersion differs, so swap the head without parsing the JSON.
        return served.head + raw[raw.index(_METADATA_KEY) :]
    return _converted_json(orjson.loads(raw), raw, served)

"""Converts objects between their storage version and their served version.

Each function delegates to the module `kind` for a custom resource, and to the module `convert` for
a built-in one.
"""

import orjson

from pybernetes.machinery.json_values import equal
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema.scheme import ResourceType
from pybernetes.schema.types import Type

from ..custom import kind
from ..custom.kind import CustomResource
from ..watching.entry import Entry
from . import convert


def stored_as(served: ResourceType) -> Resource:
    """Return a served resource's storage version."""
    if isinstance(served, CustomResource):
        return served.storage
    return convert.storage_of(served.resource)


def to_storage(obj: Json, served: ResourceType, *, is_coerced: bool = True) -> Json:
    """Convert an object to its storage version.

    After an apply, a custom resource is not `is_coerced`: it may have nulls and unknown fields.
    Nor is it after scaling, which may create the parents of the replicas without their defaults.
    """
    if isinstance(served, CustomResource):
        return kind.to_storage(obj, served, is_coerced=is_coerced)
    return convert.to_storage(obj, served.resource)


def from_storage(obj: Json, served: ResourceType) -> Json:
    """Convert a stored object to the served version."""
    if isinstance(served, CustomResource):
        return kind.from_storage(obj, served)
    return convert.from_storage(obj, served.resource)


def restored(stored: Json, served: ResourceType) -> Json:
    """Return a stored object in its own version, with the defaults that reads give it."""
    return served.definition.restored(stored) if isinstance(served, CustomResource) else stored


def is_write_undone(new: Json, stored: Json | None, served: ResourceType) -> bool:
    """Return whether `to_storage` has undone all that a write changed in a custom resource."""
    return isinstance(served, CustomResource) and equal(new, stored)


def needs_migration(stored: Json | None, served: ResourceType) -> bool:
    """Return whether a custom resource is stored in an earlier version, or unlike reads show it."""
    if stored is None or not isinstance(served, CustomResource):
        return False
    if stored["apiVersion"] != served.storage.api_version:
        return True
    as_read = served.definition.restored(stored)
    return as_read is not stored and not equal(as_read, stored)


def to_version(served: ResourceType, obj: Json, version: str) -> tuple[Type, Json] | None:
    """Convert an object to another version and return it with its type; None if there is none."""
    if isinstance(served, CustomResource):
        return kind.in_version(obj, version, served)
    return convert.to_version(obj, version)


def json_of(entry: Entry, served: ResourceType) -> bytes:
    """Return a stored object's JSON in the served version, cached."""
    if isinstance(served, CustomResource):
        return kind.json_of(entry, served)
    if is_as_stored(served):
        return entry.raw
    return entry.form(served.resource.api_version, lambda raw: written(raw, served))


def written(raw: bytes, served: ResourceType) -> bytes:
    """Return the JSON of a just-stored object in the served version."""
    if isinstance(served, CustomResource):
        return kind.written(raw, served)
    stored = convert.storage_of(served.resource)
    if stored is served.resource or stored == served.resource:  # `is` is only a fast path
        return raw
    return orjson.dumps(convert.from_storage(orjson.loads(raw), served.resource))


def is_as_stored(served: ResourceType) -> bool:
    """Return whether the stored bytes can be served without conversion."""
    if isinstance(served, CustomResource):
        return False
    return convert.storage_of(served.resource) == served.resource

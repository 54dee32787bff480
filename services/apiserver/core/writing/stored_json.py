"""Parses and encodes stored objects so that their free-form parts keep Kubernetes' spelling.

A built-in kind keeps the texts of its opaque values (`pybernetes/schema/opaque.py`). A CRD and a
custom resource are spelled as Go spells them (`custom/spelling.py`).
"""

from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema import opaque, scheme
from pybernetes.schema.types import Type

from ..custom import definition, spelling
from ..watching.entry import Entry, value_of


def parse(resource: Resource, entry: Entry) -> Json:
    """Return a fresh copy of a stored object, which is going to be written back."""
    tree: Json = opaque.loads(_built_in_type(resource), entry.raw)
    return tree


def encode(resource: Resource, tree: Json, previous: Entry | None) -> bytes:
    """Return the value to store in the place of `previous`."""
    return value_of(_spelled(resource, tree, previous))


def encode_unstored(resource: Resource, tree: Json) -> bytes:
    """Return the JSON of an object that only a response carries."""
    return opaque.dumps(_spelled(resource, tree, previous=None))


def _spelled(resource: Resource, tree: Json, previous: Entry | None) -> Json:
    if resource.group == definition.GROUP or _built_in_type(resource) is None:
        return spelling.spelled(tree, previous.raw if previous else None)
    return tree


def _built_in_type(resource: Resource) -> Type | None:
    built_in = scheme.load().by_plural(resource.group, resource.version, resource.plural)
    return built_in.type if built_in else None

"""Reads of virtual resources, whose objects are computed on demand and never stored.

Their lists are always current, and ignore `limit` and resourceVersion. A list is complete unless it
has to fit a gRPC message; each of its pages is then computed anew.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from math import inf

import orjson

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema.scheme import ResourceType

from ..core import strategies, trees
from ..core.watching.entry import Entry
from ..core.watching.segments import cut
from ..core.watching.selection import Selection
from ..storage import paths
from .paging import Token
from .reader import Listed, ListOptions

Provider = Callable[[Selection], Awaitable[Sequence[Json]]]
"""Returns at least the selected objects; extra ones are filtered out afterwards."""


class Computed:
    """The reader for virtual resources."""

    def __init__(self, providers: Mapping[tuple[str, str], Provider]) -> None:
        """`providers` computes the objects of each resource, by group and plural."""
        self._providers = providers

    async def get(
        self, served: ResourceType, namespace: str, name: str, resource_version: str = ""
    ) -> bytes:
        """Return one object's JSON. Raises NotFound."""
        return (await self.entry(served, namespace, name, resource_version)).raw

    async def entry(
        self, served: ResourceType, namespace: str, name: str, resource_version: str = ""
    ) -> Entry:
        """Return one object. Raises NotFound."""
        entries = await self._compute(served.resource, Selection(namespace, name))
        if not entries:
            raise errors.not_found(served.resource, name)
        return entries[0]

    async def list(
        self, served: ResourceType, selection: Selection, options: ListOptions
    ) -> Listed:
        """Return the selected objects."""
        entries = await self._compute(served.resource, selection)
        prefix = paths.prefix(served.resource)
        if options.continue_ and options.message_bytes < inf:
            start = Token.decode(options.continue_).start
            entries = [entry for entry in entries if entry.key >= prefix + start]
        # Unstored objects have no revision.
        return Listed(segments=tuple(cut([*entries])), revision=0, prefix=prefix)

    async def _compute(self, resource: Resource, selection: Selection) -> Sequence[Entry]:
        fields_of = strategies.for_resource(resource.group, resource.plural).selectable_fields
        objects = await self._providers[resource.group, resource.plural](selection)
        entries = [
            Entry(
                paths.key(resource, trees.namespace_of(obj), trees.name_of(obj)),
                trees.namespace_of(obj),
                orjson.dumps({**obj, "apiVersion": resource.api_version}),
                revision=0,
                fields_of=fields_of,
            )
            for obj in objects
        ]
        return sorted(filter(selection.matches, entries), key=lambda entry: entry.key)

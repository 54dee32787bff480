"""Strategy: the behaviour of one resource that its schema does not describe.

For every write, but for new objects made from a template, the shell goes through these steps,
in this order:

1. decode and normalise (`pybernetes.schema`), which fills in plain defaults;
2. `Strategy.default`: defaults that depend on siblings;
3. `meta.prepare_metadata_for_create` or `…_for_update`; for updates `equality.alike`: from here on
   old and new are equal just if Kubernetes finds them so;
4. `Strategy.prepare_for_create` or `prepare_for_update`: clear what callers may not set;
5. validate: `meta.validate_metadata`, `Strategy.validate_metadata`, the schema's structure,
   `Strategy.validate`, then `Strategy.validate_create`, or for updates
   `meta.validate_metadata_update` and `Strategy.validate_update`;
6. store; after an update `deletion.is_removable` says whether the object goes now.

A strategy changes the object it is given and nothing else. Every hook has an implementation here
that suits a kind without anything special; subclasses say only what differs.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from types import MappingProxyType
from typing import ClassVar, Final, Protocol

from pybernetes.machinery import names
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from . import trees
from .rules.checks import Causes
from .tables import columns as cols
from .tables.columns import Column

_ENVELOPE = ("apiVersion", "kind", "metadata")


class Requester(Protocol):
    """Who asks."""

    @property
    def name(self) -> str:
        """User name."""
        ...

    @property
    def groups(self) -> Sequence[str]:
        """Groups that the user is in."""
        ...

    @property
    def uid(self) -> str:
        """Unique for ever; empty: none is known."""
        ...

    @property
    def extra(self) -> Sequence[tuple[str, Sequence[str]]]:
        """What else is known, by key."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Context:
    """What a write needs to know of its request."""

    now: datetime
    subresource: str = ""
    """`status`, `ephemeralcontainers`, `finalize` …; empty: the object itself."""
    user: Requester | None = None
    """None: the server itself."""


OF_OBJECTS: Final = ("labels", "annotations", "finalizers", "ownerReferences", "generation")
"""Metadata that younger kinds let nobody change through their status."""


class Strategy:
    """Rules of a resource without anything special, and the base of all others."""

    has_status: bool = False
    """Status has its own endpoint: writes of the object keep it, writes of it keep the rest."""
    has_generation: ClassVar[bool] = False
    """`metadata.generation` counts changes of what is wanted."""
    kept_by_status: ClassVar[tuple[str, ...]] = ("ownerReferences", "generation")
    """Metadata that a write of the status leaves as it is."""
    needs_resource_version: ClassVar[bool] = False
    """An update must say which version it replaces."""
    creates_on_update: ClassVar[bool] = False
    """An update of an object that does not exist makes it."""
    says_all: ClassVar[bool] = False
    """Its rules leave out nothing that the structure forbids: the schema is not asked."""
    judges_changes_first: ClassVar[bool] = False
    """Of an update, what may not change is reported before what is wrong in itself."""
    judges_spec_alone: ClassVar[bool] = False
    """`validate` looks at the spec and at nothing else: a spec judged once is known."""
    takes_plain_finalizers: ClassVar[bool] = False
    """Finalizers need no path behind their domain."""
    is_templated: ClassVar[bool] = False
    """What is made of two new objects that differ in their names differs in nothing more."""
    name_rule = staticmethod(names.dns1123_subdomain)
    """From a name to what is wrong with it."""
    columns: ClassVar[tuple[Column, ...]] = (cols.NAME, cols.CREATED_AT)
    sort_column: ClassVar[int | None] = None
    """The index of the column that orders the rows of a table, if not the name."""
    field_paths: ClassVar[Mapping[str, str]] = MappingProxyType(
        {"metadata.name": "metadata.name", "metadata.namespace": "metadata.namespace"}
    )
    """Field selector → path in the object; what is not listed cannot be selected by."""

    def default(self, obj: Json) -> None:
        """Fill in, in place, the defaults that depend on other fields."""

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Clear what a caller may not set, and set what only the server may."""
        if self.has_status:
            obj["status"] = {}
        if self.has_generation:
            trees.ensure(obj, "metadata")["generation"] = 1

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Keep the parts of `old` that this endpoint may not change; count generations."""
        if ctx.subresource == "status":
            self.keep_all_but_status(new, old)
        else:
            if self.has_status:
                keep(new, old, "status")
            self.count_generation(new, old)

    def keep_all_but_status(self, new: Json, old: Json) -> None:
        """Take over everything from `old` but the status and most of the metadata."""
        status = new.get("status")
        for key in [key for key in new if key not in _ENVELOPE]:
            del new[key]
        new.update(trees.without(old, *_ENVELOPE))
        new["status"] = status if status is not None else {}
        for key in self.kept_by_status:
            keep(trees.ensure(new, "metadata"), trees.members(old, "metadata"), key)

    def count_generation(self, new: Json, old: Json) -> None:
        """Set the generation: the old one, one more if anything wanted changed."""
        generation = trees.count(old, "metadata.generation")
        if self.has_generation and self.wanted(new) != self.wanted(old):
            generation += 1
        metadata = trees.ensure(new, "metadata")
        if generation:
            metadata["generation"] = generation
        else:
            metadata.pop("generation", None)

    def wanted(self, obj: Json) -> Json:
        """Return the part of an object whose change makes a new generation."""
        return trees.without(obj, "apiVersion", "kind", "metadata", "status")

    def validate_metadata(self, obj: Json) -> Causes:
        """Yield what this kind does not allow in its metadata, or beside them."""
        return iter(())

    def validate(self, obj: Json) -> Causes:
        """Yield what is wrong with an object, beyond structure and metadata."""
        return iter(())

    def validate_create(self, obj: Json) -> Causes:
        """Yield what only a new object may not be."""
        return iter(())

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Yield what may not change in this way.

        `new` may be at fault in itself, too: all is said at once.
        """
        return iter(())

    def row_conditions(self, obj: Json) -> list[Json]:
        """Return what is to be said of the object's row in a table."""
        return []

    def selectable_fields(self, obj: Json) -> Mapping[str, str]:
        """Return every field that a field selector may name, with the object's values."""
        return {field: _field_text(obj, path) for field, path in self.field_paths.items()}

    def graceful_delete(self, obj: Json, options: Json) -> int:
        """Return for how many seconds a deletion waits for the object's agent; 0: do not wait.

        `options` is a DeleteOptions; its gracePeriodSeconds is the caller's wish.
        """
        return 0

    def mark_deleted(self, obj: Json) -> None:
        """Change, in place, what else changes when the deletion begins."""

    def blocks_removal(self, obj: Json) -> bool:
        """Return whether something other than finalizers still holds a deleted object."""
        return False


def selectable(*paths: str, **renamed: str) -> Mapping[str, str]:
    """Return `field_paths` with these paths beside name and namespace.

    `renamed` are selectors that do not spell their path; there `_` stands for a dot.
    """
    paths = ("metadata.name", "metadata.namespace", *paths)
    aliases = {field.replace("_", "."): path for field, path in renamed.items()}
    return {path: path for path in paths} | aliases


def keep(new: Json, old: Json, key: str) -> None:
    """Make `new[key]` what it was in `old`, absent if it was absent."""
    if key in old:
        new[key] = old[key]
    else:
        new.pop(key, None)


def _field_text(obj: Json, path: str) -> str:
    found = trees.at(obj, path)
    if found is None:
        return ""
    if isinstance(found, bool):
        return "true" if found else "false"
    return str(found)

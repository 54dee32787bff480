"""Decodes the API's Table responses for the web console, parsing as little as possible.

A server that has no Table for a resource sends plain objects, which become rows without cells.
"""

from typing import Any, Protocol

import msgspec
from msgspec import Raw, Struct, field

from pybernetes.machinery.errors import from_status
from pybernetes.machinery.resource import Json

ACCEPT = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"

Key = tuple[str, str]
"""Namespace and name."""


class Column(Struct, frozen=True):
    """A column definition; priority 0 is shown without `-o wide`."""

    name: str
    type: str = "string"
    format: str = ""
    priority: int = 0


class TableRow(Struct, gc=False):
    """A row; `object` is the object or its metadata."""

    object: Raw
    cells: list[Any] = []


class _ListMeta(Struct, rename="camel"):
    resource_version: str = ""
    next: str = field(name="continue", default="")


class Table(Struct, rename="camel"):
    """A page of a list, one object, or the object of a watch event."""

    kind: str = ""
    metadata: _ListMeta = field(default_factory=_ListMeta)
    column_definitions: tuple[Column, ...] | None = None
    rows: list[TableRow] | None = None


class _List(Struct):
    items: list[Raw] | None = None


class _Event(Struct):
    type: str
    object: Raw


_TABLE_DECODER = msgspec.json.Decoder(Table)
_LIST_DECODER = msgspec.json.Decoder(_List)
_EVENT_DECODER = msgspec.json.Decoder(_Event)


def parse(body: bytes | Raw, *, is_list: bool) -> Table:
    """Return a response as a Table."""
    table = _TABLE_DECODER.decode(body)
    if table.kind != "Table":
        objects = (_LIST_DECODER.decode(body).items or ()) if is_list else (Raw(bytes(body)),)
        table.rows = [TableRow(obj) for obj in objects]
    return table


def parse_event(line: bytes) -> tuple[str, Table]:
    """Return a watch event's type and object. Raises the ApiError of an ERROR event."""
    event = _EVENT_DECODER.decode(line)
    if event.type == "ERROR":
        raise from_status(msgspec.json.decode(event.object))
    return event.type, parse(event.object, is_list=False)


def cell_text(cell: object) -> str:
    """Return a cell as kubectl prints it."""
    if isinstance(cell, str):
        return cell
    return "" if cell is None else msgspec.json.encode(cell).decode()


class Store(Protocol):
    """Storage for rows. The console's `Mirror` fills it by listing and watching a resource."""

    @property
    def include(self) -> str:
        """The `includeObject` parameter to request: "Object" or "Metadata"."""
        ...

    def set_columns(self, columns: tuple[Column, ...]) -> None:
        """Set the columns for subsequent rows."""
        ...

    def put(self, row: TableRow) -> Key:
        """Add or replace a row; return its key."""
        ...

    def remove(self, key: Key) -> None:
        """Remove a row if it exists."""
        ...

    def keys(self) -> set[Key]:
        """Return the keys of all rows."""
        ...


class Objects:
    """A Store of whole objects with their cells, for small selections."""

    include = "Object"

    def __init__(self) -> None:
        self.columns: tuple[Column, ...] = ()
        self.objects: dict[Key, Json] = {}
        self.cells: dict[Key, list[Any]] = {}

    def set_columns(self, columns: tuple[Column, ...]) -> None:
        self.columns = columns

    def put(self, row: TableRow) -> Key:
        """Add or replace an object; return its key."""
        obj: Json = msgspec.json.decode(row.object)
        obj["metadata"].pop("managedFields", None)
        key = (obj["metadata"].get("namespace", ""), obj["metadata"]["name"])
        self.objects[key] = obj
        self.cells[key] = row.cells
        return key

    def remove(self, key: Key) -> None:
        """Remove an object if it exists."""
        self.objects.pop(key, None)
        self.cells.pop(key, None)

    def keys(self) -> set[Key]:
        """Return the keys of all objects."""
        return set(self.objects)

    def only(self) -> Json | None:
        """Return the object of a store that selects a single name; None if it is absent."""
        return next(iter(self.objects.values()), None)

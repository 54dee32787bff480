"""The rows of a resource's list in the web console, with search, sorting and paging.

A watch feeds `Rows` with the rows of the API's Table format, which are those of `kubectl get`. The
most recently used sort orders are kept up to date, so that a change costs O(log n).
"""

import re
from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from operator import attrgetter
from typing import Any

import msgspec
from msgspec import Struct
from sortedcontainers import SortedKeyList

from pybernetes.machinery import quantity
from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.resource import Json
from pybernetes.primitives.memo import memoized

from . import usage
from .events import last_seen, subject
from .params import Listing
from .tables import Column, Key, TableRow, cell_text

PAGE_ROWS = 100
CELL_CHARS_MAX = 1024
ORDERS_MAX = 3
"""The maximum number of sort orders maintained at once."""

_DIGITS = re.compile(r"([0-9]+)")
_AGO = re.compile(r" \(\w+ ago\)$")
_DURATION = re.compile(r"([0-9]{1,9}[ydhms]){1,3}")
_UNIT_S = {"y": 365 * 86400, "d": 86400, "h": 3600, "m": 60, "s": 1}
_QUANTITY = re.compile(r"-?[0-9]{1,19}(\.[0-9]{1,19})?([KMGTPE]i|[numkMGTPE])?")
_NUMBER = 0
_TEXT = 1
"""The first item of a cell's sort key: numbers come before texts."""
_TIME_COLUMNS = ("Age", "Created At", "First Seen", "Last Seen")
_USAGE_COLUMNS = (Column("CPU"), Column("Memory"))
_NO_USAGE = ("", "")
EVENTS = ("events", "events.events.k8s.io")
_WIDE_COLUMNS = {"pods": ("Node",)}
"""The columns of `kubectl get -o wide` that a list also shows."""


class Row(Struct, frozen=True, gc=False):
    """The stored part of an object: never its annotations or data."""

    namespace: str
    name: str
    created: str
    cells: tuple[str, ...]
    text: str
    """The searchable text, in lower case."""
    sort_key: str
    subject: tuple[str, str, str, str] | None = None
    """For an Event, the group, kind, namespace and name of the object that it is about."""


class _Metadata(Struct, rename="camel", gc=False):
    name: str
    namespace: str = ""
    creation_timestamp: str | None = None
    labels: dict[str, str] | None = None


class _MetadataOnly(Struct, gc=False):
    metadata: _Metadata


_METADATA_DECODER = msgspec.json.Decoder(_MetadataOnly)


def natural_key(text: str) -> str:
    """Return a key by which `node-2` sorts before `node-10`."""
    parts = _DIGITS.split(text.lower())
    # Every second part is a number. With its length in front, a shorter one sorts first. The
    # leading "0" makes it still compare as a digit against other text.
    parts[1::2] = [f"0{chr(len(digits))}{digits}" for digits in parts[1::2]]
    return "".join(parts)


def _default_sort_key(namespace: str, name: str) -> str:
    """Return a key that sorts by namespace and then by name, both in natural order.

    The plain namespace and name break ties. The parts are joined by NUL, because one string
    compares faster than a tuple.
    """
    natural = natural_key(f"{namespace}\0{name}")
    return f"{natural}\0{namespace}\0{name}"


@memoized
def cell_key(text: str, is_duration: bool) -> tuple[int, float, str]:
    """Return a key that sorts numbers, quantities and durations by value, before other text."""
    if is_duration and _DURATION.fullmatch(text):
        parts = _DIGITS.split(text)  # "2d5h" gives ["", "2", "d", "5", "h"]
        amounts_with_units = zip(parts[1::2], parts[2::2], strict=True)
        seconds = sum(int(amount) * _UNIT_S[unit] for amount, unit in amounts_with_units)
        return _NUMBER, seconds, ""
    if _QUANTITY.fullmatch(text):
        return _NUMBER, float(quantity.parse(text)), ""
    return _TEXT, 0, natural_key(text)


def shown_cell(cell: object, column: Column) -> str:
    """Return a cell's text. "3 (5m ago)" loses its age, which no watch event would update."""
    text = cell_text(cell)[:CELL_CHARS_MAX]
    return _AGO.sub("", text) if column.name == "Restarts" else text


def is_shown(column: Column) -> bool:
    """Return whether a column is neither the name nor the age, which the page adds."""
    is_name = column.format == "name" or column.name == "Name"
    return not is_name and column.name not in _TIME_COLUMNS


class Rows:
    """The rows of one list; it implements `tables.Store`.

    The age of an Event is the time since it was last seen, and the newest comes first.
    """

    def __init__(self, resource: str = "") -> None:
        self._lists_events = resource in EVENTS
        self._wide_column_names = _WIDE_COLUMNS.get(resource, ())
        self.include = "Object" if self._lists_events else "Metadata"
        """The `includeObject` parameter with which the watch must request the Table."""
        self.note = ""
        """Why the CPU and memory columns are empty."""
        self._usage_columns = _USAGE_COLUMNS if resource in usage.LISTED else ()
        self._usage_cells: Mapping[Key, tuple[str, str]] = {}
        self._shown_columns: list[tuple[int, Column]] = []
        """The shown columns, each with its index in the API's Table."""
        self._rows: dict[Key, Row] = {}
        self._sorted_rows_by_column: dict[str, Any] = {}
        """A sorted list of all rows for each sort column, the least recently used first."""

    def set_columns(self, columns: tuple[Column, ...]) -> None:
        """Set the columns of subsequent rows; rows with other columns are dropped."""
        visible_columns = [
            (index, column)
            for index, column in enumerate(columns)
            if is_shown(column) and (not column.priority or column.name in self._wide_column_names)
        ]
        if visible_columns != self._shown_columns:
            self._shown_columns = visible_columns
            self._rows = {}
            self._sorted_rows_by_column = {}

    def put(self, row: TableRow) -> Key:
        """Add or replace a row; return its key."""
        meta = _METADATA_DECODER.decode(row.object).metadata
        key = (meta.namespace, meta.name)
        created = meta.creation_timestamp or ""
        event_subject = None
        if self._lists_events:
            event = msgspec.json.decode(row.object)
            created = last_seen(event)
            event_subject = subject(event)
        cells = tuple(
            [shown_cell(row.cells[index], column) for index, column in self._shown_columns]
        )
        labels = [f"{name}={value}" for name, value in (meta.labels or {}).items()]
        text = "\n".join((*key, *cells, *labels)).lower()
        old = self._rows.get(key)
        sort_key = old.sort_key if old else _default_sort_key(*key)
        if self._usage_columns:
            cells += self._usage_cells.get(key, _NO_USAGE)
        new = Row(
            namespace=meta.namespace,
            name=meta.name,
            created=created,
            cells=cells,
            text=text,
            sort_key=sort_key,
            subject=event_subject,
        )
        self._replace(key, new)
        return key

    def set_usage(self, cells: Mapping[Key, tuple[str, str]]) -> None:
        """Set the CPU and memory of all rows."""
        differences = cells.items() ^ self._usage_cells.items()  # also added or removed keys
        changed = {key for key, _ in differences}
        self._usage_cells = cells
        for key in changed & self._rows.keys():
            row = self._rows[key]
            new_cells = row.cells[: len(self._shown_columns)] + cells.get(key, _NO_USAGE)
            self._replace(key, msgspec.structs.replace(row, cells=new_cells))

    def _replace(self, key: Key, new: Row) -> None:
        if new != self._rows.get(key):
            self.remove(key)
            self._rows[key] = new
            for sorted_rows in self._sorted_rows_by_column.values():
                sorted_rows.add(new)

    def remove(self, key: Key) -> None:
        """Remove a row, if present."""
        if (old := self._rows.pop(key, None)) is not None:
            for sorted_rows in self._sorted_rows_by_column.values():
                sorted_rows.remove(old)

    def keys(self) -> set[Key]:
        """Return the keys of all rows."""
        return set(self._rows)

    def names(self) -> list[str]:
        """Return all names in natural order."""
        return [row.name for row in self._sorted("")]

    def page(self, params: Listing) -> Json:
        """Return the rows that match, and how many there are. Raises BadRequest."""
        default_sort = "Age" if self._lists_events else ""
        sort = params.sort or default_sort
        ordered = self._sorted(sort) if self._rows else ()
        # Age is sorted by timestamp, and the smallest age is the latest one, so its order flips.
        is_reversed = not params.descending if sort == "Age" else params.descending
        rows: Iterable[Row] = reversed(ordered) if is_reversed else ordered
        matched = len(ordered)
        for word in dict.fromkeys(params.search.lower().split()):
            rows = [row for row in rows if word in row.text]
            matched = len(rows)
        return {
            "columns": [column.name for column in self._all_columns()],
            "rows": [
                _to_json(row) for row in islice(rows, params.offset, params.offset + PAGE_ROWS)
            ],
            "total": len(ordered),
            "matched": matched,
            "note": self.note,
        }

    def _all_columns(self) -> list[Column]:
        return [*(column for _, column in self._shown_columns), *self._usage_columns]

    def _sorted(self, sort: str) -> Any:
        """Return the rows sorted by a column, and keep that order up to date from now on."""
        sorted_rows = self._sorted_rows_by_column.pop(sort, None)
        if sorted_rows is None:
            sorted_rows = SortedKeyList(self._rows.values(), key=self._key_function(sort))
        if len(self._sorted_rows_by_column) >= ORDERS_MAX:
            least_recently_used = next(iter(self._sorted_rows_by_column))
            del self._sorted_rows_by_column[least_recently_used]
        self._sorted_rows_by_column[sort] = sorted_rows
        return sorted_rows

    def _key_function(self, sort: str) -> Callable[[Row], Any]:
        if sort in ("", "Namespace"):
            return attrgetter("sort_key")
        if sort == "Name":
            return lambda row: row.sort_key.partition("\0")[2]  # without the leading namespace
        if sort == "Age":
            return attrgetter("created", "sort_key")
        for index, column in enumerate(self._all_columns()):
            if column.name == sort and column in self._usage_columns:
                # A row without metrics sorts below zero.
                return lambda row: (*cell_key(row.cells[index] or "-1", False), row.sort_key)
            if column.name == sort:
                is_duration = column.type == "date" or sort in ("Duration", "Last Schedule")
                return lambda row: (*cell_key(row.cells[index], is_duration), row.sort_key)
        raise BadRequest(f'cannot sort by "{sort}": there is no such column')


def _to_json(row: Row) -> Json:
    fields: Json = {
        "namespace": row.namespace,
        "name": row.name,
        "created": row.created,
        "cells": row.cells,
    }
    if row.subject:
        fields["subject"] = row.subject
    return fields

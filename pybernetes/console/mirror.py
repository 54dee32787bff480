"""Keeps a local copy of some API objects current, for the web console's lists and details.

A `Mirror` is like an informer, but reads the Table format of `kubectl get` and works for any kind.
It lists a `Selection` in chunks into a `Store`, and then watches it. If watching is unsupported or
forbidden, it polls.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping
from contextlib import aclosing, contextmanager, suppress
from typing import Any

from pybernetes.client.rest import Rest, path_of
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, Forbidden, Gone, MethodNotAllowed, NotFound
from pybernetes.primitives.dataclass import dataclass

from .changes import Changes
from .connection import ConnectionState
from .core import tables
from .core.kinds import Kind
from .core.tables import Store, Table

FIRST_CHUNK_ROWS = 500
CHUNK_ROWS = 1000
LIST_TIMEOUT_S = 60.0
WATCH_S = 600
REWATCH_PAUSE_S = 0.25
POLL_OBJECT_S = 2.0
POLL_LIST_S = 10.0
"""The polling interval when `watch` is unsupported or forbidden."""
LINGER_S = 30.0
"""How long a shared mirror keeps running after its last user has left."""
LINGERING_MAX = 4
"""How many mirrors without users keep running; the most recently opened are kept."""

_log = get_logger("console")


@dataclass(frozen=True, slots=True)
class Selection:
    """Objects of one kind: all, those with certain fields, or the one with a name."""

    kind: Kind
    namespace: str = ""
    name: str = ""
    fields: tuple[tuple[str, str], ...] = ()

    def query(self) -> Mapping[str, str]:
        """Return the field selector."""
        fields = (("metadata.name", self.name),) if self.name else self.fields
        terms = [f"{key}={_escape_selector_value(value)}" for key, value in fields]
        return {"fieldSelector": ",".join(terms)} if terms else {}


def _escape_selector_value(value: str) -> str:
    """Put a backslash before each backslash, comma and equals sign."""
    return re.sub(r"[\\,=]", r"\\\g<0>", value)


class Mirror[S: Store]:
    """Mirrors one selection. It survives API server outages; any other error stops it."""

    def __init__(
        self, rest: Rest, connection: ConnectionState, selection: Selection, store: S
    ) -> None:
        self.store = store
        self.is_complete = False
        """Whether the first list has been read to its end."""
        self.changes = Changes()
        """Wakes the readers at each `notify`. Its `version` counts those calls, from 0."""
        self.error: ApiError | None = None
        self._rest = rest
        self._connection = connection
        self._selection = selection
        self._path = path_of(selection.kind.resource, selection.namespace)
        self._columns: tuple[tables.Column, ...] | None = None
        self._resource_version = ""

    async def updates(self, *, partial: bool = False) -> AsyncIterator[S]:
        """Yield the store once it is complete, and after changes. Raises the mirror's error.

        With `partial`, it is also yielded while the first list is still being read.
        """
        async for _ in self.changes:
            if self.error:
                raise self.error
            has_first_chunk = self.changes.version > 0
            if self.is_complete or (partial and has_first_chunk):
                yield self.store

    async def current(self) -> S:
        """Return the store once it is complete. Raises the mirror's error."""
        while not (self.is_complete or self.error):
            await self.changes.after(self.changes.version)
        if self.error:
            raise self.error
        return self.store

    async def run(self) -> None:
        """Follow the selection until it is cancelled or fails."""
        try:
            await self._follow()
        except ApiError as error:
            self.error = error
        except Exception as error:
            _log.exception("watch failed", path=self._path)
            self.error = ApiError(f"internal error ({type(error).__name__}) in {self._path}")
        self.changes.notify()

    async def _follow(self) -> None:
        """List and watch for as long as that is allowed, and poll from then on."""
        with suppress(Forbidden, MethodNotAllowed):
            if "watch" in self._selection.kind.verbs:
                await self._list_and_watch_forever()
        await self._poll_forever()

    async def _list_and_watch_forever(self) -> None:
        """Raises Forbidden or MethodNotAllowed once the selection cannot be watched."""
        while True:
            with suppress(Gone):  # the list's continue token has expired, so list again
                await self._connection.retrying(self._list)
                await self._watch_until_relist()
            await asyncio.sleep(REWATCH_PAUSE_S)

    async def _poll_forever(self) -> None:
        while True:
            with suppress(Gone):
                await self._connection.retrying(self._get if self._selection.name else self._list)
            await asyncio.sleep(POLL_OBJECT_S if self._selection.name else POLL_LIST_S)

    async def _fetch_table(self, path: str, query: Mapping[str, str], *, is_list: bool) -> Table:
        query = {**query, "includeObject": self.store.include}
        response = await self._rest.request(
            "GET", path, query, accept=tables.ACCEPT, timeout_s=LIST_TIMEOUT_S
        )
        table = tables.parse(response.body, is_list=is_list)
        self._columns = table.column_definitions or ()
        self.store.set_columns(self._columns)
        return table

    async def _list(self) -> None:
        """List the selection into the store, and remove the rows that no longer exist."""
        unseen_keys = self.store.keys()
        paging = {"limit": str(FIRST_CHUNK_ROWS)}
        while True:
            table = await self._fetch_table(
                self._path, {**self._selection.query(), **paging}, is_list=True
            )
            for row in table.rows or ():
                key = self.store.put(row)
                unseen_keys.discard(key)
            if not table.metadata.next:  # the continue token
                break
            self.changes.notify()
            paging = {"limit": str(CHUNK_ROWS), "continue": table.metadata.next}
        self._resource_version = table.metadata.resource_version
        self._finish_read(unseen_keys)

    async def _get(self) -> None:
        """Read the one named object into the store, or remove it if it no longer exists."""
        unseen_keys = self.store.keys()
        selection = self._selection
        with suppress(NotFound):
            path = path_of(selection.kind.resource, selection.namespace, selection.name)
            table = await self._fetch_table(path, {}, is_list=False)
            for row in table.rows or ():
                key = self.store.put(row)
                unseen_keys.discard(key)
        self._finish_read(unseen_keys)

    def _finish_read(self, unseen_keys: set[tables.Key]) -> None:
        """Remove the rows that a complete read did not return, and notify the readers."""
        for key in unseen_keys:
            self.store.remove(key)
        self.is_complete = True
        self.changes.notify()

    async def _watch_until_relist(self) -> None:
        """Watch until a relist is required, as after 410 Gone."""
        try:
            while True:
                await self._connection.retrying(self._watch)
                await asyncio.sleep(REWATCH_PAUSE_S)
        except Forbidden, MethodNotAllowed:
            raise
        except ApiError:
            return

    async def _watch(self) -> None:
        query = {
            **self._selection.query(),
            "watch": "true",
            "allowWatchBookmarks": "true",
            "timeoutSeconds": str(WATCH_S),
            "resourceVersion": self._resource_version,
            "includeObject": self.store.include,
        }
        partial_line = b""
        async with aclosing(self._rest.stream(self._path, query, accept=tables.ACCEPT)) as chunks:
            async for chunk in chunks:
                *lines, partial_line = (partial_line + chunk).split(b"\n")
                for line in filter(None, lines):
                    self._apply_event(*tables.parse_event(line))

    def _apply_event(self, event_type: str, table: Table) -> None:
        if event_type != "BOOKMARK":
            if table.column_definitions and table.column_definitions != self._columns:
                raise Gone("the columns have changed")
            for row in table.rows or ():
                key = self.store.put(row)  # even for a deletion: only the store decodes the key
                if event_type == "DELETED":
                    self.store.remove(key)
            self.changes.notify()
        self._resource_version = table.metadata.resource_version


@dataclass(slots=True)
class _SharedMirror:
    """A running mirror with its number of users, and the timer that stops it once it has none."""

    mirror: Mirror[Any]
    task: asyncio.Task[None]
    users: int = 0
    expiry: asyncio.TimerHandle | None = None


class Mirrors:
    """Starts mirrors. Shared ones linger, because the page reopens a list at each keystroke."""

    def __init__(self, rest: Rest, connection: ConnectionState, tasks: asyncio.TaskGroup) -> None:
        self._rest = rest
        self._connection = connection
        self._tasks = tasks
        self._shared: dict[Selection, _SharedMirror] = {}

    @contextmanager
    def private[S: Store](self, selection: Selection, store: S) -> Iterator[Mirror[S]]:
        """Run a mirror for the duration of a block."""
        mirror = Mirror(self._rest, self._connection, selection, store)
        task = self._tasks.create_task(mirror.run())
        try:
            yield mirror
        finally:
            task.cancel()

    @contextmanager
    def shared[S: Store](
        self,
        selection: Selection,
        new_store: Callable[[], S],
        enrich: Callable[[Mirror[S]], Coroutine[Any, Any, None]] | None = None,
    ) -> Iterator[Mirror[S]]:
        """Use the mirror of a selection. All its users must want the same type of store.

        If this call starts a new mirror, `enrich(mirror)` runs in a task until that mirror stops.
        """
        # Removing the entry and adding it again keeps `_shared` ordered by the last opening.
        entry = self._shared.pop(selection, None)
        if entry and entry.expiry:
            entry.expiry.cancel()
        if entry is None or entry.mirror.error:
            mirror = Mirror(self._rest, self._connection, selection, new_store())
            entry = _SharedMirror(mirror, self._tasks.create_task(mirror.run()))
            if enrich is not None:
                enriching = self._tasks.create_task(enrich(mirror))
                entry.task.add_done_callback(lambda _: enriching.cancel())
        self._shared[selection] = entry
        entry.users += 1
        try:
            yield entry.mirror
        finally:
            entry.users -= 1
            # If the mirror failed, a later user may have replaced this entry.
            if not entry.users and self._shared.get(selection) is entry:
                self._linger(selection)

    def _linger(self, selection: Selection) -> None:
        """Schedule the end of a mirror without users, and stop the oldest if too many linger."""
        loop = asyncio.get_running_loop()
        self._shared[selection].expiry = loop.call_later(LINGER_S, self._stop, selection)
        unused = [key for key, entry in self._shared.items() if not entry.users]
        for key in unused[:-LINGERING_MAX]:
            self._stop(key)

    def _stop(self, selection: Selection) -> None:
        entry = self._shared.pop(selection)
        entry.task.cancel()
        if entry.expiry:
            entry.expiry.cancel()

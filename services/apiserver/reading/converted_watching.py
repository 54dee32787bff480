"""Watches of custom resources with a conversion webhook: events wait for the conversion.

The sender, which writes the watch's response, calls `take` to get events. Each is a `Delivery` (a
changed object) or a bookmark. Events queue up in `_pending`, and `take` returns those at the front
whose objects are converted already. At the first that is not, a task calls the webhook for all
pending objects, and then wakes the sender. `ensure_converted` returns nothing: it caches the
converted objects, and `versions.json_of` then finds them.

A field selector may name fields that only the converted object has. So it is applied here, after
the conversion. `_converted_selector` is None if the watch cache can do all the filtering.
"""

from collections.abc import Sequence

from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError
from pybernetes.schema.scheme import ResourceType

from ..core.custom.versions import Unconverted
from ..core.watching.selection import Selection
from ..core.watching.watch_cache import Delivery
from ..core.writing import versions
from ..storage.cache import Caches
from .conversions import ensure_converted
from .converted_fields import split_selection
from .watching import EventCounter, Watch, WatchItem, WatchOptions

log = get_logger("watching")


class ConvertedWatch(Watch):
    """A watch that delivers events in order, once their objects are converted."""

    _served: ResourceType
    _pending: list[WatchItem]
    _is_converting = False
    _has_conversion_failed = False

    def __init__(
        self,
        caches: Caches,
        served: ResourceType,
        selection: Selection,
        options: WatchOptions,
        after: int,
        *,
        sends_initial_events: bool,
        duration_s: float,
        event_counter: EventCounter,
    ) -> None:
        """Watch from the revision `after`. Raises Gone if its events are no longer available.

        With `sends_initial_events`, the base class puts the current objects in `_initial_entries`.
        Call `prepare` before `take`.
        """
        fields_of = caches.fields_of(versions.stored_as(served))
        stored_selection, self._converted_selector = split_selection(served, selection, fields_of)
        super().__init__(
            caches,
            served,
            stored_selection,
            options,
            after,
            sends_initial_events=sends_initial_events,
            duration_s=duration_s,
            event_counter=event_counter,
        )

    async def prepare(self, served: ResourceType) -> None:
        """Convert the initial state. On ApiError the watch is closed and the error is raised."""
        self._served = served
        self._pending = []
        try:
            await ensure_converted(self._initial_entries, served)
        except ApiError:
            self.close()
            raise
        if self._converted_selector is not None:
            self._initial_entries = [
                entry for entry in self._initial_entries if self._converted_selector.match(entry)
            ]

    def take(self) -> Sequence[WatchItem]:
        """Return the pending events, up to the first that is not yet converted."""
        self._pending += super().take()
        return self._take_converted()

    def bookmark(self) -> Sequence[WatchItem]:
        """Queue a bookmark behind the pending events, and return those that are converted."""
        self._pending += [*super().take(), *self._next_bookmark()]
        return self._take_converted()

    @property
    def is_cut(self) -> bool:
        """Whether the watch fell too far behind or conversion failed; the client must relist."""
        return self._has_conversion_failed or super().is_cut

    def _take_converted(self) -> Sequence[WatchItem]:
        """Take the pending events up to the first unconverted one, and start converting that."""
        ready: list[WatchItem] = []
        taken_count = 0
        for item in self._pending:
            filtered: WatchItem | None = item
            if isinstance(item, Delivery):
                try:
                    versions.json_of(item.entry, self._served)  # only to raise Unconverted
                    if self._converted_selector is not None:
                        filtered = self._converted_selector.filter_event(item)
                except Unconverted as missing:
                    if not self._is_converting:
                        self._is_converting = True
                        missing.converter.tasks.create_task(
                            self._convert_pending(), name="converted-watch"
                        )
                    break
            taken_count += 1
            if filtered is not None:
                ready.append(filtered)
        del self._pending[:taken_count]
        return ready

    async def _convert_pending(self) -> None:
        """Call the webhook for the pending events, and then wake the sender."""
        changes = [item for item in self._pending if isinstance(item, Delivery)]
        entries = [item.entry for item in changes]
        # The field selector also needs the old objects, to see which ones start or stop matching.
        if self._converted_selector is not None:
            entries += [item.previous for item in changes if item.previous is not None]
        try:
            await ensure_converted(entries, self._served)
        except ApiError as error:
            log.warning("watch ended", resource=self.resource.plural, why=error.message)
            self._has_conversion_failed = True
        self._is_converting = False
        self._watcher.wake()

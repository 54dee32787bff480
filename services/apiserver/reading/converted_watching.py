"""Watches of custom resources with a conversion webhook: events wait for the conversion.

The code that writes a watch's response calls `take`, which cannot await a webhook. So events queue
up, and `take` returns only those at the front whose objects are already converted. If any are left,
a background task converts the objects of the whole queue, and then has `take` called again.

A converted object is cached in its watch cache entry, where the response's encoder finds it.
"""

from collections.abc import Sequence

from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError

from ..core.custom.kind import CustomResource
from ..core.custom.versions import Unconverted, WebhookConverter
from ..core.watching.selection import Selection
from ..core.watching.watch_cache import Delivery
from ..storage.cache import Caches
from .conversions import ensure_converted, raise_if_unconverted
from .converted_fields import split_selection
from .watching import EventCounter, Watch, WatchItem, WatchOptions

log = get_logger("watching")


class ConvertedWatch(Watch):
    """A watch that delivers events in order, once their objects are converted.

    From `Watch` it uses `_initial_entries`, the objects to send first as ADDED events; `_watcher`,
    the subscription to the watch cache; and `_next_bookmark`, which returns one bookmark or none.
    """

    def __init__(
        self,
        caches: Caches,
        served: CustomResource,
        selection: Selection,
        options: WatchOptions,
        after: int,
        *,
        sends_initial_events: bool,
        duration_s: float,
        event_counter: EventCounter,
    ) -> None:
        """Watch from the revision `after`. Raises Gone if its events are no longer available.

        Call `prepare` before `take`.
        """
        # A field selector names fields of the served version, but the watch cache holds the storage
        # version. If the two differ, the selector is applied here, after the conversion.
        extract_fields = caches.field_extractor(served.storage)
        stored_selection, converted_selector = split_selection(served, selection, extract_fields)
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
        self._served = served
        self._converted_selector = converted_selector
        """None if the watch cache does all the filtering."""
        self._pending: list[WatchItem] = []
        self._is_converting = False
        self._has_conversion_failed = False

    async def prepare(self) -> None:
        """Convert the initial objects. On ApiError the watch is closed and the error is raised."""
        try:
            await ensure_converted(self._initial_entries, self._served)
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
    def must_end(self) -> bool:
        """Whether the watch must be terminated, which includes after a failed conversion."""
        return self._has_conversion_failed or super().must_end

    def _take_converted(self) -> Sequence[WatchItem]:
        """Take the pending events up to the first unconverted one; start converting the rest."""
        ready: list[WatchItem] = []
        taken_count = 0
        for item in self._pending:
            selected: WatchItem | None = item
            if isinstance(item, Delivery):  # a bookmark has no object to convert
                try:
                    raise_if_unconverted(item.entry, self._served)
                    if self._converted_selector is not None:
                        selected = self._converted_selector.filter_event(item)
                except Unconverted as unconverted:
                    self._start_converting(unconverted.converter)
                    break
            taken_count += 1
            if selected is not None:
                ready.append(selected)
        del self._pending[:taken_count]
        return ready

    def _start_converting(self, webhook_client: WebhookConverter) -> None:
        """Start `_convert_pending` in the background, unless it is already running."""
        if self._is_converting:
            return
        self._is_converting = True
        # A watch has no task group of its own, so the webhook client provides one.
        webhook_client.tasks.create_task(self._convert_pending(), name="converted-watch")

    async def _convert_pending(self) -> None:
        """Call the webhook for all pending events, and then wake the caller of `take`."""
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

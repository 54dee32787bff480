"""Watches all scheduled pods for the simulated nodes. Unlike an informer, it keeps no cache."""

import asyncio
import random
from collections.abc import Iterable, Set
from contextlib import aclosing
from typing import Final, Protocol

from pybernetes.api.core_v1 import Pod
from pybernetes.client.informer import list_and_watch
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.reflector import Cursor, Watch
from pybernetes.component.stale_watches import WatchState
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError

SCHEDULED: Final = "spec.nodeName!="
"""The field selector for pods whose node name is not empty."""
PAGE_SIZE: Final = 500

log = get_logger("feed")


class Handler(Protocol):
    """Receives pod events."""

    def on_pod(self, pod: Pod) -> None:
        """Handle the current state of a pod."""
        ...

    def forget(self, uid: str) -> None:
        """Handle a deleted pod."""
        ...

    def uids(self) -> Iterable[str]:
        """Return the UIDs of all tracked pods."""
        ...

    async def caught_up(self) -> None:
        """Wait until the handler can accept another page; this applies backpressure."""
        ...


class Feed:
    """One watch for the pods of all nodes."""

    name = "pods of nodes"

    def __init__(self, client: ObjectsClient, handler: Handler, rng: random.Random) -> None:
        self._client = client
        self._handler = handler
        self._rng = rng
        self._cursor = Cursor()
        self._watch_state = WatchState("pods")
        self._delivery = asyncio.Lock()
        """Held during a list, whose old pods must not overtake the newer events of the watch."""
        client.progress.follow(self)

    @property
    def revision(self) -> int:
        """The latest resourceVersion delivered to the handler."""
        return self._cursor.revision

    async def run(self) -> None:
        """List and watch pods until cancelled."""
        state = self._watch_state
        with self._client.watches.tracking(state):
            await list_and_watch(
                self._cursor, state, self._list_or_watch, _log_interruption, self._rng
            )

    async def relist_node(self, node: str) -> None:
        """Relist the pods of one node. Raises ApiError."""
        await self._list(f"spec.nodeName={node}")

    async def list_all(self) -> tuple[Set[str], str]:
        """Deliver all pods; return their UIDs and the resourceVersion. Raises ApiError."""
        return await self._list(SCHEDULED)

    async def _list(self, field_selector: str) -> tuple[Set[str], str]:
        listed_uids = set()
        pages = self._client.pages(Pod, limit=PAGE_SIZE, field_selector=field_selector)
        async with self._delivery, aclosing(pages):
            async for page in pages:
                version = page.resource_version
                for pod in page.items:
                    listed_uids.add(pod.metadata.uid)
                    self._handler.on_pod(pod)
                await self._handler.caught_up()
        return listed_uids, version

    async def _list_or_watch(self) -> bool:
        """List or watch once, as the cursor requires; return whether anything was received."""
        request = self._cursor.next_request()
        if isinstance(request, Watch):
            return await self._watch(request.resource_version)
        listed_uids, version = await self.list_all()
        for uid in [uid for uid in self._handler.uids() if uid not in listed_uids]:
            self._handler.forget(uid)
        self._advance_to(version)
        return True

    async def _watch(self, version: str) -> bool:
        """Deliver events until the watch ends; return whether there were any."""
        has_events = False
        events = self._client.watch(
            Pod,
            resource_version=version,
            field_selector=SCHEDULED,
            on_open=self._watch_state.record_open,
        )
        async with aclosing(events):
            async for event in events:
                has_events = True
                async with self._delivery:
                    if event.type == "DELETED":
                        self._handler.forget(event.object.metadata.uid)
                    elif event.type != "BOOKMARK":
                        self._handler.on_pod(event.object)
                self._advance_to(event.object.metadata.resource_version)
        return has_events

    def _advance_to(self, version: str) -> None:
        self._cursor.advance(version)
        self._watch_state.record_data()
        self._client.progress.moved()


def _log_interruption(error: ApiError) -> None:
    log.info("interrupted", reason=error.reason, message=error.message)

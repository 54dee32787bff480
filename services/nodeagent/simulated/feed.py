"""Watches all scheduled pods, without caching them."""

import asyncio
import random
from collections.abc import Iterable, Set
from contextlib import aclosing
from typing import Final, Protocol

from pybernetes.api.core_v1 import Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.logs import get_logger
from pybernetes.machinery.backoff import delay_s
from pybernetes.machinery.errors import ApiError, Timeout, Unavailable

SCHEDULED: Final = "spec.nodeName!="
PAGE: Final = 500
BACKOFF_INITIAL_S, BACKOFF_MAX_S = 0.1, 2.0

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
        self.revision = 0
        """The latest resourceVersion delivered to the handler."""
        self._client = client
        self._handler = handler
        self._rng = rng
        self._resume = ""
        client.progress.follow(self)

    async def run(self) -> None:
        """List and watch pods until cancelled."""
        failures = 0
        while True:
            try:
                if not self._resume:
                    await self._list()
                if await self._watch():
                    failures = 0
            except ApiError as error:
                if not isinstance(error, Unavailable | Timeout):
                    self._resume = ""
                log.info("interrupted", reason=error.reason, message=error.message)
            wait_s = delay_s(
                failures, initial_s=BACKOFF_INITIAL_S, max_s=BACKOFF_MAX_S, rng=self._rng
            )
            failures += 1
            await asyncio.sleep(wait_s)

    async def relist_node(self, node: str) -> None:
        """Relist the pods of one node. Raises ApiError."""
        found = await self._client.list(Pod, field_selector=f"spec.nodeName={node}")
        for pod in found.items:
            self._handler.on_pod(pod)

    async def list_all(self) -> tuple[Set[str], str]:
        """Deliver all pods; return their UIDs and the resourceVersion. Raises ApiError."""
        listed = set()
        pages = self._client.pages(Pod, limit=PAGE, field_selector=SCHEDULED)
        async with aclosing(pages):
            async for page in pages:
                version = page.resource_version
                for pod in page.items:
                    listed.add(pod.metadata.uid)
                    self._handler.on_pod(pod)
                await self._handler.caught_up()
        return listed, version

    async def _list(self) -> None:
        listed, version = await self.list_all()
        for uid in [uid for uid in self._handler.uids() if uid not in listed]:
            self._handler.forget(uid)
        self._reached(version)

    async def _watch(self) -> bool:
        """Deliver events until the watch ends; return whether there were any."""
        has_events = False
        events = self._client.watch(Pod, resource_version=self._resume, field_selector=SCHEDULED)
        async with aclosing(events):
            async for event in events:
                has_events = True
                if event.type == "DELETED":
                    self._handler.forget(event.object.metadata.uid)
                elif event.type != "BOOKMARK":
                    self._handler.on_pod(event.object)
                self._reached(event.object.metadata.resource_version)
        return has_events

    def _reached(self, version: str) -> None:
        self._resume = version
        self.revision = max(self.revision, int(version))
        self._client.progress.moved()

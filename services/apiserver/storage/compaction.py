"""Compacts the store's history periodically, so that it does not grow without bound.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/storage/etcd3/compact.go.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, Unavailable
from pybernetes.tasks import until_tick_s

from .etcd import Etcd

HISTORY_BYTES_PER_S = 1 << 20
"""How much may be written for each second of the compaction interval before it ends early.

With the default interval of 300 s, compaction runs early once 300 MiB have been written. Our store
keeps its history in memory, and busy writers would fill its quota within two intervals.
"""

CHECK_S = 4.0
"""How often the number of written bytes is checked."""

log = get_logger("compaction")


async def retry_after_compaction(
    etcd: Etcd, forget: Callable[[int], None], write: Callable[[], Awaitable[None]]
) -> None:
    """Run the writes that startup needs; if the store is full, compact it and run them again.

    Otherwise a server that cannot start would never run the compaction that frees the space.
    `forget` is called with the compacted revision.
    """
    try:
        await write()
    except* Unavailable as group:
        if group.subgroup(lambda error: "database space exceeded" in str(error)) is None:
            raise
        revision = await etcd.current_revision()
        await etcd.compact(revision)
        forget(revision)
        await etcd.disarm_no_space()
        log.warning("compacted the full store in order to start", revision=revision)
        await write()


async def compact_regularly(
    etcd: Etcd, interval_s: float, forget: Callable[[int], None], written_bytes: Callable[[], int]
) -> None:
    """At each interval, compact to the revision of the previous interval, until cancelled.

    So every revision can be listed and watched for at least one interval. `forget` is called with
    the compacted revision, and `written_bytes` returns the size of all writes so far.
    """
    revision = 0
    while True:
        await wait_one_interval(interval_s, written_bytes)
        try:
            previous = revision
            revision = await etcd.current_revision()
            if previous:
                forget(previous)  # first, because the store may deny us the compaction
                await etcd.compact(previous)
                log.info("compacted", revision=previous)
                if await etcd.disarm_no_space():
                    log.warning("cleared the store's NOSPACE alarm after compaction")
        except ApiError as error:
            log.warning("cannot compact the store", why=error.message)


async def wait_one_interval(interval_s: float, written_bytes: Callable[[], int]) -> None:
    """Wait until the interval's time has passed, or its share of history was written."""
    limit_bytes = written_bytes() + interval_s * HISTORY_BYTES_PER_S
    with suppress(TimeoutError):
        async with asyncio.timeout(interval_s):
            while True:
                await asyncio.sleep(until_tick_s(CHECK_S))
                if written_bytes() >= limit_bytes:
                    return

"""Takes this API server out of service while it cannot reach a quorum of the store.

Without a quorum the server's caches stop changing, which looks like a quiet cluster to watchers. So
this module ends all watches (`Caches.cut_all`) and clears `Etcd.has_quorum`, which makes requests
that need the store fail at once. Clients then fail over to another server. A transaction that was
already sent waits for its outcome, since the quorum may return.
"""

import asyncio
from contextlib import suppress

from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, Timeout

from .cache import Caches
from .etcd import Etcd

PROBE_S = 0.4
"""The pause between two probes. A probe is a linearizable read, which needs a quorum."""

TICK_S = 0.1
TICKS = 14
"""The read timeout per member, in ticks: longer than a leader election.

Ticks get longer when this process is busy, so that its own delays do not count as store failures.
"""

log = get_logger("quorum")


async def watch_quorum(etcd: Etcd, caches: Caches) -> None:
    """Probe the store until cancelled."""
    async with asyncio.TaskGroup() as tasks:
        while True:
            probe = tasks.create_task(_revision(etcd))
            for _ in range(TICKS * etcd.member_count):
                if not probe.done():
                    await asyncio.wait([probe], timeout=TICK_S)
            has_responded = probe.done() and probe.result() != 0
            if etcd.has_quorum and not has_responded:
                log.warning("cannot reach a quorum of the store; ending all watches")
                etcd.has_quorum = False
                caches.cut_all()
            # A late probe is not cancelled: if it succeeds after all, the quorum is back.
            if revision := await probe:
                if not etcd.has_quorum:
                    log.info("reached a quorum of the store again")
                    etcd.has_quorum = True
                # Waiting for the caches reopens their watch of the store, if that has stalled.
                with suppress(Timeout):
                    await caches.require_revision(revision)
            await asyncio.sleep(PROBE_S)


async def _revision(etcd: Etcd) -> int:
    """Return the store's revision; 0 if it cannot be read."""
    try:
        return await etcd.current_revision(is_probe=True)
    except ApiError as error:
        log.debug("probe failed", why=error.message)
        return 0

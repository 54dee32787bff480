"""Takes a server out of service while it cannot reach a quorum of the store.

Its caches stop changing then, and its watchers could not tell that from a quiet cluster. So their
watches are ended, and requests that need the store are refused at once: clients go elsewhere.
"""

import asyncio
from contextlib import suppress

from pybernetes.component.logs import get_logger
from pybernetes.machinery.errors import ApiError, Timeout

from .cache import Caches
from .etcd import ATTEMPT_S, Etcd

PROBE_S = 0.5
"""Between two linearizable reads."""

ELECTION_S = 1.0
"""A read may take this long, and one attempt at each member, before the quorum counts as lost."""

log = get_logger("quorum")


async def watch_quorum(etcd: Etcd, caches: Caches) -> None:
    """Probe the store, for ever."""
    while True:
        try:
            async with asyncio.timeout(ELECTION_S + ATTEMPT_S * etcd.member_count):
                revision = await etcd.current_revision(is_probe=True)
        except (ApiError, TimeoutError):
            if etcd.has_quorum:
                log.warning("cannot reach a quorum of the store; ending all watches")
                etcd.has_quorum = False
                caches.cut_all()
        else:
            if not etcd.has_quorum:
                log.info("reached a quorum of the store again")
                etcd.has_quorum = True
            with suppress(Timeout):
                await caches.reached(revision)  # replaces a watch of the store that is silent
        await asyncio.sleep(PROBE_S)

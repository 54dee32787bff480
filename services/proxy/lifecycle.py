"""The proxy's startup and shutdown, on SIGTERM or by a handover.

In a handover, the predecessor goes through three states, so that no connection is refused:

1. Serving: it follows the API server.
2. Frozen: it changes nothing any more, but serves until the successor is ready.
3. Replaced: it finishes its open connections, and exits.
"""

import asyncio
import signal
from contextlib import suppress
from typing import Final

from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.rpc.status_server import StatusServer
from pybernetes.logs import get_logger

from .dns.server import DnsServer
from .relay import handover
from .relay.listeners import Listeners
from .routes.trigger import Trigger
from .routes.wiring import Proxy
from .sync.follower import Follower

RPC_GRACE_S: Final = 1.0
UDP_GRACE_S: Final = 2.0
"""How long UDP responses are still forwarded after a handover."""
SETTLE_S: Final = 30.0
"""The timeout for Ingresses and Gateways to claim an inherited socket."""
ROUTES_LOAD_S: Final = 10.0
"""How long readiness waits for Ingresses and Gateways. One unreadable kind must not prevent it."""
FIRST_REVISION: Final = 1
"""Every cache that has completed its initial list is past this revision."""

log = get_logger("app")


class Lifecycle:
    """Starts and stops the parts that have listening sockets."""

    def __init__(
        self,
        proxy: Proxy,
        follower: Follower,
        listeners: Listeners,
        http_routes: Trigger,
        dns: list[DnsServer],
        rpc: RpcServer,
        status: StatusServer,
    ) -> None:
        self._proxy = proxy
        self._follower = follower
        self._listeners = listeners
        self._http_routes = http_routes
        self._dns = dns
        self._rpc = rpc
        self._status = status
        self._is_frozen = False
        self._is_replaced = False

    def serve_dns(self) -> None:
        """Start serving DNS from the current zone."""
        self._proxy.tasks.create_task(self._start_dns_servers(), name="dns-start")

    async def _start_dns_servers(self) -> None:
        """Start one after the other: if the host refuses their port, only the first retries."""
        for server in self._dns:
            self._proxy.tasks.create_task(server.run(), name="dns")
            await server.bound.wait()

    async def run(
        self, predecessor: handover.Predecessor | None, firewall_opened: asyncio.Event
    ) -> None:
        """Watch the API server until a successor takes over; then drain and exit."""
        if predecessor is None:
            self._start_following()
        else:
            await self._take_over(predecessor)
        with handover.listening(self._proxy.config.handover_socket) as listener:
            self._proxy.writers.start(self._report_ready(firewall_opened), "announce")
            if listener is None:
                return  # no handover is possible; the tasks that were started keep serving
            bound = self._proxy.engine.network.bound  # the sockets that a successor inherits
            await handover.wait_for_successor(listener, bound, self._freeze)
        await self._retire()
        signal.raise_signal(signal.SIGTERM)

    async def drain(self) -> None:
        """Finish in-flight requests after SIGTERM."""
        if not self._is_frozen:
            await self._status.drain(RPC_GRACE_S)
        if not self._is_replaced:
            await self._http_routes.drain_with(self._proxy.engine.drain())

    def _start_following(self) -> None:
        """Start to apply the API server's Services, Ingresses and Gateways."""
        self._proxy.writers.start(self._follower.run(), "follower")
        self._http_routes.start(self._listeners.routes)

    async def _report_ready(self, firewall_opened: asyncio.Event) -> None:
        await firewall_opened.wait()
        await self._follower.synced.wait()
        try:
            async with asyncio.timeout(ROUTES_LOAD_S):
                await self._http_routes.wait_loaded()
        except TimeoutError:
            log.warning("ready, although Ingresses or Gateways are not loaded yet")
        self._rpc.set_serving(True)
        log.info("synced", listeners=len(self._listeners.routes))

    async def _take_over(self, predecessor: handover.Predecessor) -> None:
        """Take over from the old proxy, which keeps serving until our caches have synced.

        If it dies before that, serve the saved routing table at once.
        """
        proxy = self._proxy
        synced_in_time = await predecessor.lasts_until(lambda: proxy.informers.wait_synced(None))
        if synced_in_time:
            self._start_following()
            await self._follower.synced.wait()
        else:
            self._follower.restore()
            self._start_following()
        self.serve_dns()
        # Let the old proxy go once we have claimed all its sockets. If some stay unclaimed, first
        # wait until all our caches have completed their initial lists.
        await predecessor.release(lambda: proxy.client.progress.wait(FIRST_REVISION, SETTLE_S))
        proxy.engine.share_listeners(False)

    async def _freeze(self) -> None:
        """Stop changing sockets, files and the kernel, and free the status port."""
        log.info("passing the listening sockets to a new proxy")
        self._is_frozen = True
        self._proxy.writers.stop()
        self._proxy.engine.share_listeners(True)
        self._listeners.freeze()
        self._http_routes.freeze()
        await self._status.drain(0)

    async def _retire(self) -> None:
        """Stop accepting, and wait for open connections for at most `--handover-drain-s`."""
        engine = self._proxy.engine
        drain_s = self._proxy.config.handover_drain_s
        log.info("replaced; finishing open connections", sockets=engine.connections, max_s=drain_s)
        self._is_replaced = True
        for server in self._dns:
            server.stop_receiving()
        with suppress(TimeoutError):
            async with asyncio.timeout(drain_s), asyncio.TaskGroup() as tasks:
                tasks.create_task(self._listeners.drain_datagrams(UDP_GRACE_S))
                await self._http_routes.drain_with(engine.drain(), keeps_idle=True)

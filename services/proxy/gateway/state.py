"""The state that all connections of a gateway server share."""

import random
import socket
from typing import TYPE_CHECKING, Protocol

from pybernetes.machinery.cached import cached_property

from ..core.gateway.routing import Router
from ..sockets import Place
from .endpoints import Endpoints
from .limits import GatewayLimits
from .metrics import RequestMetrics
from .peers import Connection

if TYPE_CHECKING:
    from .verifier import Verifier


class Timed(Protocol):
    """A connection or exchange with timeouts."""

    def check(self, now_s: float) -> None:
        """Enforce timeouts."""


class Gateway:
    """Backends, limits, metrics, and everything in flight."""

    def __init__(self, endpoints: Endpoints, limits: GatewayLimits, rng: random.Random) -> None:
        self.endpoints = endpoints
        self.limits = limits
        self.rng = rng
        self.metrics = RequestMetrics()
        self.clients: set[Connection] = set()
        self.exchanges: set[Timed] = set()
        self.subrequests = 0
        """How many of the exchanges go to mirrors and auth servers."""
        self.sites: dict[tuple[str, int], Site] = {}
        """The sites by the addresses that they are bound to."""

    @cached_property
    def verifier(self) -> "Verifier":
        """The password checks of basic auth."""
        from .verifier import Verifier

        return Verifier()


class Site:
    """One address of a port. Its connections use the current router for each request."""

    def __init__(self, router: Router) -> None:
        self.router = router
        self.connections: set[Connection] = set()
        """The HTTP connections, to drain when the port is removed."""
        self.is_open = True
        self.sockets: dict[Place, socket.socket] = {}
        self.error: OSError | None = None
        """The bind error, if any socket could not be bound."""

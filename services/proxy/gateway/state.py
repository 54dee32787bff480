"""The state that all connections of the gateway share."""

import random
import socket
from collections.abc import Callable
from functools import cached_property
from typing import TYPE_CHECKING, Protocol

from ..core.gateway.endpoints import ForbiddenAddress
from ..core.gateway.model import ExternalRef
from ..core.gateway.routing import Router
from ..core.gateway.warnings import RequestWarning
from ..relay.sockets import Place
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
    """Backends, limits, metrics, and everything in flight. This is not the API object."""

    def __init__(self, endpoints: Endpoints, limits: GatewayLimits, rng: random.Random) -> None:
        self.endpoints = endpoints
        self.limits = limits
        self.rng = rng
        self.metrics = RequestMetrics()
        self.clients: set[Connection] = set()
        self.exchanges: set[Timed] = set()  # the requests that are being forwarded
        self.subrequests = 0
        """How many of the exchanges are extra requests, for request mirroring or external auth."""
        self.sites: dict[tuple[str, int], Site] = {}
        """The sites by the addresses that they are bound to."""
        self.warn: Callable[[RequestWarning], None] = lambda warning: None
        """Called if a request exceeds a limit of its Ingress, or has a forbidden backend."""

    async def resolve(self, name: ExternalRef, owner: str) -> None:
        """Resolve an external host for the Ingress `owner`. Raises HttpError."""
        try:
            await self.endpoints.resolve(name)
        except ForbiddenAddress as error:
            self.warn(RequestWarning(owner, "ForbiddenAddress", error.reason))
            raise

    @cached_property
    def verifier(self) -> "Verifier":
        """The password checks of basic auth."""
        from .verifier import Verifier

        return Verifier()


class Site:
    """One address that the gateway listens on. Each request there uses its current router."""

    def __init__(self, router: Router) -> None:
        self.router = router
        self.connections: set[Connection] = set()
        """The HTTP connections, to drain when the port is removed."""
        self.is_open = True
        self.sockets: dict[Place, socket.socket] = {}
        self.error: OSError | None = None
        """The bind error, if any socket could not be bound."""

"""The webhook client. Its dependencies load on the first call: most clusters have no webhooks."""

import random
from collections.abc import Callable
from typing import TYPE_CHECKING

from pybernetes.component.clock import Clock
from pybernetes.machinery.resource import Json, Resource

from ...core.watching.watch_cache import WatchCache
from ..agents import Nodes

if TYPE_CHECKING:
    from .calls import Calls
    from .connections import WebhookResponse
    from .identity import Identity


class Webhooks:
    """Calls webhooks over pooled connections."""

    def __init__(
        self,
        cache_of: Callable[[Resource], WatchCache],
        nodes: Nodes,
        clock: Clock,
        rng: random.Random,
    ) -> None:
        self._cache_of = cache_of
        self._nodes = nodes
        self._clock = clock
        self._rng = rng
        self._calls: Calls | None = None

    async def call(
        self,
        client_config: Json,
        body: Json | bytes,
        timeout_s: float,
        identity: "Identity | None" = None,
    ) -> Json:
        """Post JSON to a webhook and return its JSON response.

        `client_config` is the webhook's `clientConfig`: `url` or `service`, and a `caBundle`.
        Raises the ApiError in the webhook's response, or Unavailable with the reason if there is no
        response: `Post "https://...": context deadline exceeded`.
        """
        return await self._load_calls().call(client_config, body, timeout_s, identity)

    async def get(
        self, client_config: Json, target: str, accept: str, timeout_s: float, identity: "Identity"
    ) -> "WebhookResponse":
        """GET a path and return the response, whatever its status. Raises Unavailable."""
        return await self._load_calls().get(client_config, target, accept, timeout_s, identity)

    async def close(self) -> None:
        if self._calls is not None:
            await self._calls.close()

    def _load_calls(self) -> "Calls":
        if self._calls is None:
            from .calls import Calls

            self._calls = Calls(self._cache_of, self._nodes, self._clock, self._rng)
        return self._calls

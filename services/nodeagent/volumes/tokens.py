"""ServiceAccount tokens for projected volumes: requested on demand and refreshed before expiry.

All tokens can also be refreshed on request, by a new value of the Node's annotation REFRESH_TOKENS.
That value is called the *generation*. The agent confirms it in another annotation once every
running pod has tokens of that generation.

Source: kubelet, pkg/kubelet/token/token_manager.go.
"""

from collections.abc import Callable, Iterable, Mapping
from datetime import datetime, timedelta

from pybernetes.api.core_v1 import Node, Pod, ServiceAccount
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import Clock
from pybernetes.contracts.node_agents import REFRESH_TOKENS, TOKENS_REFRESHED
from pybernetes.logs import get_logger
from pybernetes.machinery import timestamps
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..core.pods.environment import TokenKey
from ..core.volumes.written import token_keys

REFRESH_FRACTION = 0.8
"""The fraction of its lifetime after which a token is refreshed, as in Kubernetes."""
AGE_MAX = timedelta(hours=24)
"""The age at which a token is refreshed regardless, as in Kubernetes."""

log = get_logger("tokens")


@dataclass(frozen=True, slots=True)
class _CachedToken:
    token: str
    refresh_at: datetime
    expires_at: datetime
    generation: str
    """The value of the Node's annotation REFRESH_TOKENS when it was requested."""


class Tokens:
    """The tokens of this node's pods."""

    def __init__(self, client: ObjectsClient, clock: Clock) -> None:
        self._client = client
        self._clock = clock
        self._cache: dict[str, dict[TokenKey, _CachedToken]] = {}
        """The tokens by pod UID, and then by audience and lifetime."""
        self._generation = ""
        self._outdated_uids: set[str] = set()
        """The UIDs of running pods that still need tokens of this generation."""
        self.on_refreshed: Callable[[], None] = lambda: None
        """Called when the last outdated pod has received tokens of this generation."""

    def follow(self, node: Node, running: Callable[[], Iterable[Pod]]) -> set[str]:
        """Check the Node for a request to refresh all tokens; return the UIDs of pods to sync."""
        generation = node.metadata.annotations.get(REFRESH_TOKENS, "")
        is_new = generation != self._generation
        self._generation = generation
        if is_new or self._outdated_uids:
            uids = {pod.metadata.uid for pod in running() if token_keys(pod)}
            # A new generation outdates every pod. Otherwise only drop the pods that have stopped.
            self._outdated_uids = uids if is_new else self._outdated_uids & uids
        return set(self._outdated_uids)

    def annotations(self) -> dict[str, str]:
        """Return the Node annotation that reports a token refresh request as completed."""
        is_done = self._generation and not self._outdated_uids
        return {TOKENS_REFRESHED: self._generation} if is_done else {}

    async def of(self, pod: Pod) -> Mapping[TokenKey, str]:
        """Return the tokens for a pod's volumes. Raises ApiError if no valid one is available."""
        keys = token_keys(pod)
        if not keys:
            return {}
        tokens = self._cache.setdefault(pod.metadata.uid, {})
        for key in keys:
            cached = tokens.get(key)
            now = self._clock.now()
            if cached is not None and now < cached.refresh_at and self._is_current(cached):
                continue
            try:
                tokens[key] = await self._fetch_token(pod, key, now)
            except ApiError as error:
                if cached is None or now >= cached.expires_at:
                    raise
                log.warning("token not renewed", pod=pod.metadata.name, why=error.message)
        if pod.metadata.uid in self._outdated_uids and all(map(self._is_current, tokens.values())):
            self._outdated_uids.remove(pod.metadata.uid)
            if not self._outdated_uids:
                self.on_refreshed()
        return {key: tokens[key].token for key in keys}

    def forget(self, uid: str) -> None:
        """Drop the tokens of a removed pod."""
        self._cache.pop(uid, None)

    def _is_current(self, token: _CachedToken) -> bool:
        return token.generation == self._generation

    async def _fetch_token(self, pod: Pod, key: TokenKey, requested_at: datetime) -> _CachedToken:
        generation = self._generation  # read first: it may change during the request
        status = await request(self._client, pod, key)
        expires_at = timestamps.parse(status["expirationTimestamp"])
        refresh_in = min((expires_at - requested_at) * REFRESH_FRACTION, AGE_MAX)
        return _CachedToken(
            token=status["token"],
            refresh_at=requested_at + refresh_in,
            expires_at=expires_at,
            generation=generation,
        )


async def request(client: ObjectsClient, pod: Pod, key: TokenKey) -> Json:
    """Create a TokenRequest bound to the pod and return its status. Raises ApiError."""
    meta = pod.metadata
    bound = {"apiVersion": "v1", "kind": "Pod", "name": meta.name, "uid": meta.uid}
    body: Json = {
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "TokenRequest",
        "spec": {
            "audiences": [key.audience] if key.audience else [],
            "expirationSeconds": key.lifetime_s,
            "boundObjectRef": bound,
        },
    }
    response = await client.create_raw(
        ServiceAccount.resource,
        body,
        meta.namespace,
        subresource="token",
        name=pod.spec.service_account_name or "default",
    )
    status: Json = response["status"]
    return status

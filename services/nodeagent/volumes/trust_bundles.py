"""Watches ClusterTrustBundles for projected volumes; the first pod with one starts the watch."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cached_property

from pybernetes.api.certificates_v1 import ClusterTrustBundle
from pybernetes.api.core_v1 import ClusterTrustBundleProjection, Pod
from pybernetes.client.informer import Informer, Informers
from pybernetes.machinery.errors import Unavailable

from ..core.pods.environment import ConfigError
from ..core.volumes.trust_bundles import select_bundles
from ..core.volumes.written import projections

SYNC_WAIT_S = 5.0


class TrustBundles:
    """The ClusterTrustBundles of this node's pods."""

    def __init__(self, informers: Informers, on_change: Callable[[str], None]) -> None:
        """`on_change` is called with the UID of each pod that selects a changed bundle."""
        self._informers = informers
        self._on_change = on_change
        self._sources: dict[str, list[ClusterTrustBundleProjection]] = {}
        """The clusterTrustBundle sources in each pod's projected volumes, by pod UID."""

    async def of(self, pod: Pod) -> Sequence[ClusterTrustBundle]:
        """Return all bundles, for the caller to select from; none if the pod projects none.

        This also subscribes the pod to changes, until `forget`. Raises Unavailable.
        """
        candidates = (projection.cluster_trust_bundle for _, projection in projections(pod))
        sources = [source for source in candidates if source]
        if not sources:
            return ()
        # Before the informer has synced, an optional bundle would be projected as empty.
        try:
            async with asyncio.timeout(SYNC_WAIT_S):
                await self._cache.synced.wait()
        except TimeoutError:
            raise Unavailable("ClusterTrustBundle informer has not yet synced") from None
        self._sources[pod.metadata.uid] = sources
        return self._cache.list()

    def forget(self, uid: str) -> None:
        """Stop notifying a removed pod."""
        self._sources.pop(uid, None)

    @cached_property
    def _cache(self) -> Informer[ClusterTrustBundle]:
        cache = self._informers.of(ClusterTrustBundle)
        cache.add_handler(self._on_bundle_event)
        return cache

    def _on_bundle_event(
        self, old: ClusterTrustBundle | None, new: ClusterTrustBundle | None
    ) -> None:
        versions = [bundle for bundle in (old, new) if bundle is not None]
        for uid, sources in self._sources.items():
            with suppress(ConfigError):  # an invalid selector, which the pod's sync reports
                if any(select_bundles(source, versions) for source in sources):
                    self._on_change(uid)

"""Watches the ClusterTrustBundles, from the first pod on that projects one."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress

from pybernetes.api.certificates_v1 import ClusterTrustBundle
from pybernetes.api.core_v1 import ClusterTrustBundleProjection, Pod
from pybernetes.client.informer import Informer, Informers
from pybernetes.machinery.errors import Unavailable
from pybernetes.primitives.cached import cached_property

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

    async def of(self, pod: Pod) -> Sequence[ClusterTrustBundle]:
        """Return the bundles from which a pod selects. Raises Unavailable."""
        sources = [x for _, each in projections(pod) if (x := each.cluster_trust_bundle)]
        if not sources:
            return ()
        try:  # or an optional bundle would be projected as empty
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
        cache.add_handler(self._changed)
        return cache

    def _changed(self, old: ClusterTrustBundle | None, new: ClusterTrustBundle | None) -> None:
        versions = [each for each in (old, new) if each is not None]
        for uid, sources in self._sources.items():
            with suppress(ConfigError):  # an invalid selector, which the pod's sync reports
                if any(select_bundles(each, versions) for each in sources):
                    self._on_change(uid)

"""The ConfigMaps, Secrets, Services and PVCs that this node's pods reference."""

import asyncio
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING

from pybernetes.api.core_v1 import (
    ConfigMap,
    Node,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
    Secret,
    Service,
)
from pybernetes.api.node_v1 import RuntimeClass
from pybernetes.client.informer import Informer
from pybernetes.client.objects import ObjectsClient
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, NotFound, Unavailable
from pybernetes.rules import volumes

from ..core.pods.environment import References
from ..core.pods.mirrors import is_static
from ..core.pods.references import referenced_names
from ..volumes.sources import Key, Sources
from ..volumes.tokens import Tokens

if TYPE_CHECKING:
    from ..volumes.pod_certificates import PodCertificates
    from ..volumes.trust_bundles import TrustBundles

SERVICES_WAIT_S = 5.0

Claims = tuple[dict[str, PersistentVolumeClaim | None], dict[str, PersistentVolume | None]]
"""A pod's PVCs and their PVs, each by name; None stands for an object that does not exist."""

log = get_logger("references")


class ReferenceReader:
    """Fetches the objects that a pod references; Services come from an informer."""

    def __init__(
        self,
        client: ObjectsClient,
        services: Informer[Service],
        tokens: Tokens,
        sources: Sources,
        allocatable: Mapping[str, str],
    ) -> None:
        # `app.py` sets these two if the emulated Kubernetes release has such projected volumes.
        self.trust_bundles: TrustBundles | None = None
        self.certificates: PodCertificates | None = None
        self._client = client
        self._services = services
        self._tokens = tokens
        self._sources = sources
        self._allocatable = allocatable
        self._last_claims: dict[str, Claims] = {}
        """The PVCs and PVs last read, by pod UID."""

    async def read(self, pod: Pod, *, fresh: bool) -> References:
        """Return the objects that `pod` references. Raises ApiError if a request fails.

        This also starts watches on the pod's ConfigMaps and Secrets. With `fresh`, they are fetched
        from the API server anyway; without it, they come from the watches if possible.

        PVCs and PVs are always fetched. If that fails and `fresh` is false, the previous result is
        used.
        """
        if not (self._services.synced.is_set() or is_static(pod)):
            # Without the Services, the container would lack KUBERNETES_SERVICE_HOST.
            try:
                async with asyncio.timeout(SERVICES_WAIT_S):
                    await self._services.synced.wait()
            except TimeoutError:
                raise Unavailable("the Services have not been listed yet") from None
        config_map_names, secret_names = referenced_names(pod)
        namespace = pod.metadata.namespace
        uid = pod.metadata.uid
        watched: list[Key] = [(ConfigMap, namespace, name) for name in sorted(config_map_names)]
        watched += [(Secret, namespace, name) for name in sorted(secret_names)]
        self._sources.follow(uid, watched)
        try:
            self._last_claims[uid] = await self._fetch_claims(pod)
        except ApiError as error:
            if fresh or uid not in self._last_claims:
                raise
            log.warning("cannot read PVCs", pod=pod.metadata.name, why=error.message)
        pvcs, pvs = self._last_claims[uid]
        return References(
            config_maps=await self._read_sources(
                ConfigMap, config_map_names, namespace, fresh=fresh
            ),
            secrets=await self._read_sources(Secret, secret_names, namespace, fresh=fresh),
            tokens=await self._tokens.of(pod),
            trust_bundles=await self.trust_bundles.of(pod) if self.trust_bundles else (),
            certificates=await self.certificates.of(pod) if self.certificates else {},
            claims=pvcs,
            persistent_volumes=pvs,
            allocatable=self._allocatable,
            services=(
                *self._services.list(namespace),
                *(self._services.list("default") if namespace != "default" else ()),
            ),
        )

    async def runtime_class(self, name: str) -> RuntimeClass | None:
        """Return a RuntimeClass, or None if it does not exist."""
        try:
            return await self._client.get(RuntimeClass, name)
        except NotFound:
            return None

    async def node(self, name: str) -> Node:
        """Return a Node as it is now. Raises ApiError."""
        return await self._client.get(Node, name)

    def forget(self, uid: str) -> None:
        """Drop the tokens and watches of a removed pod."""
        for cache in (self._tokens, self._sources, self.trust_bundles, self.certificates):
            if cache is not None:
                cache.forget(uid)
        self._last_claims.pop(uid, None)

    async def _fetch_claims(self, pod: Pod) -> Claims:
        # The name is "" for a volume without a PVC, and below for a PVC that is not bound.
        names = {volumes.claim_name(pod, volume) for volume in pod.spec.volumes} - {""}
        pvcs = await self._fetch(PersistentVolumeClaim, names, pod.metadata.namespace)
        pv_names = {pvc.spec.volume_name for pvc in pvcs.values() if pvc is not None} - {""}
        return pvcs, await self._fetch(PersistentVolume, pv_names, namespace="")

    async def _read_sources[Source: (ConfigMap, Secret)](
        self, kind: type[Source], names: Iterable[str], namespace: str, *, fresh: bool
    ) -> dict[str, Source | None]:
        """Return ConfigMaps or Secrets by name: from their watches, or else from the API server."""
        by_name: dict[str, Source | None] = {}
        for name in sorted(names):
            is_cached, by_name[name] = self._sources.get(kind, namespace, name)
            if fresh or not is_cached:
                by_name |= await self._fetch(kind, (name,), namespace)
        return by_name

    async def _fetch[T: (ConfigMap, Secret, PersistentVolume, PersistentVolumeClaim)](
        self, kind: type[T], names: Iterable[str], namespace: str
    ) -> dict[str, T | None]:
        by_name: dict[str, T | None] = {}
        for name in sorted(names):
            try:
                by_name[name] = await self._client.get(kind, name, namespace)
            except NotFound:
                by_name[name] = None
        return by_name

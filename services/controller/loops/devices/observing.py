"""Gathers the pods and ResourceClaims that the ResourceClaim controller reconciles."""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import (
    ResourceClaim,
    ResourceClaimConsumerReference,
    ResourceClaimTemplate,
)
from pybernetes.machinery import errors
from pybernetes.rules import device_claims

from ...core.devices import claims, pod_claims
from ..parts import ControllerContext


class Observer:
    """Looks up pods and ResourceClaims in the caches, with live reads where they may be stale."""

    def __init__(self, context: ControllerContext) -> None:
        self.pod_cache = context.caches.pods
        self.claim_cache = context.caches.of(ResourceClaim)
        self.template_cache = context.caches.of(ResourceClaimTemplate)
        self.deallocated_uids: set[str] = set()
        """The uids of ResourceClaims that have lost their allocation but still have the finalizer.

        The watch handler in `resource_claims.py` maintains this set.
        """
        self._client = context.client
        self.pod_cache.add_index("resource claim", device_claims.claim_keys)
        self.pod_cache.add_index("resource claim template", _template_keys)
        self.claim_cache.add_index("pod", lambda claim: (device_claims.owner_uid(claim),))

    def observe_pod(self, namespace: str, name: str) -> pod_claims.Observed | None:
        """Return a pod with its ResourceClaims and their templates."""
        pod = self.pod_cache.get(namespace, name)
        if pod is None:
            return None
        template_names = [entry.resource_claim_template_name for entry in pod.spec.resource_claims]
        templates = (
            self.template_cache.get(namespace, template) for template in template_names if template
        )
        return pod_claims.Observed(
            pod,
            claims={claim.metadata.name: claim for claim in self.claims_of(pod)},
            templates={
                template.metadata.name: template for template in templates if template is not None
            },
        )

    async def observe_claim(self, namespace: str, name: str) -> claims.Observed | None:
        """Return a ResourceClaim with the state of its consumers."""
        claim = self.claim_cache.get(namespace, name)
        if claim is None:
            return None
        consumers = claim.status.reserved_for
        stale = [ref.uid for ref in consumers if await self._is_stale(namespace, ref)]
        return claims.Observed(
            claim,
            stale_consumers=frozenset(stale),
            is_obsolete=self._is_obsolete(claim),
            was_deallocated=claim.metadata.uid in self.deallocated_uids,
        )

    def claims_of(self, pod: Pod) -> Iterator[ResourceClaim]:
        """Yield the ResourceClaims that a pod references or owns."""
        for key in device_claims.claim_keys(pod):
            namespace, _, name = key.partition("/")
            if (claim := self.claim_cache.get(namespace, name)) is not None:
                yield claim
        yield from self.claim_cache.by_index("pod", pod.metadata.uid)

    def _is_obsolete(self, claim: ResourceClaim) -> bool:
        """Whether the claim was generated for a pod that no longer needs it."""
        owner_uid = device_claims.owner_uid(claim)
        owner_name = next(
            (ref.name for ref in claim.metadata.owner_references if ref.uid == owner_uid), ""
        )
        pod = self.pod_cache.get(claim.metadata.namespace, owner_name)
        return pod is not None and pod.metadata.uid == owner_uid and not claims.needs_claims(pod)

    async def _is_stale(self, namespace: str, consumer: ResourceClaimConsumerReference) -> bool:
        """Whether a consumer is a pod that is gone or no longer needs its claim.

        If the cache lacks the pod, the API server is asked, because the cache may be behind.
        """
        if (consumer.api_group, consumer.resource) != ("", Pod.resource.plural):
            return False
        pod = self.pod_cache.get(namespace, consumer.name)
        if pod is None or pod.metadata.uid != consumer.uid:
            try:
                pod = await self._client.get(Pod, consumer.name, namespace)
            except errors.NotFound:
                return True
        return pod.metadata.uid != consumer.uid or not claims.needs_claims(pod)


def _template_keys(pod: Pod) -> Iterator[str]:
    for entry in pod.spec.resource_claims:
        if entry.resource_claim_template_name:
            yield f"{pod.metadata.namespace}/{entry.resource_claim_template_name}"

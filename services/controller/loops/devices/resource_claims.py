"""The ResourceClaim controller: creates claims for pods, and releases them.

One work queue holds the keys of both pods and claims. The decisions are in
`core/devices/pod_claims.py` for a pod, and in `core/devices/claims.py` for a claim.
"""

from collections.abc import Iterator

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import ResourceClaim, ResourceClaimTemplate
from pybernetes.machinery import well_known
from pybernetes.rules import device_claims

from ...config import Config
from ...core.actions import Action, Object
from ...core.devices import claims, pod_claims
from ...shell import Controller
from ..parts import ControllerContext, Loop
from .observing import Observer

type QueueKey = tuple[str, str, str]
"""The plural, namespace and name of a pod or ResourceClaim."""
type Observation = pod_claims.Observed | claims.Observed
PODS = Pod.resource.plural


def resource_claims(context: ControllerContext, _: Config) -> Loop:
    """Create the ResourceClaims that pods need, and deallocate unused ones."""
    observer = Observer(context)

    async def observe(key: QueueKey) -> Observation | None:
        plural, namespace, name = key
        if plural == PODS:
            return observer.observe_pod(namespace, name)
        return await observer.observe_claim(namespace, name)

    controller: Controller[QueueKey, Observation] = context.controller(
        "resourceclaim",
        observe=observe,
        reconcile=_reconcile,
        keys=lambda: [
            *map(_queue_key, filter(_has_claims, observer.pod_cache.list())),
            *map(_queue_key, observer.claim_cache.list()),
        ],
        needs=(observer.pod_cache, observer.claim_cache, observer.template_cache),
        component="resource_claim",
    )
    _add_handlers(observer, controller)
    return controller


def _add_handlers(observer: Observer, controller: Controller[QueueKey, Observation]) -> None:
    """Register the event handlers that enqueue pods and ResourceClaims."""

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        """Enqueue a pod that may need claims, and the claims of one that is done.

        Kubernetes: `enqueuePod`, `podNeedsWork`.
        """
        if (
            new is not None
            and _has_claims(new)
            and (old is None or _relevant_fields(old) != _relevant_fields(new))
        ):
            controller.queue.add(_queue_key(new))
        pod = new or old
        assert pod is not None
        if new is None or not claims.needs_claims(new):
            for claim in observer.claims_of(pod):
                controller.queue.add(_queue_key(claim))

    def claim_changed(old: ResourceClaim | None, new: ResourceClaim | None) -> None:
        """Enqueue the claim; also its pods if it was created, deleted, allocated or deallocated.

        Kubernetes: `enqueueResourceClaim`.
        """
        claim = new or old
        assert claim is not None
        was_allocated = old is not None and old.status.allocation is not None
        is_allocated = new is not None and new.status.allocation is not None
        # A deallocated claim that still has the finalizer looks like one that the scheduler is
        # about to allocate. Only this handler sees the difference, so it remembers the claim.
        if new is None or is_allocated or well_known.DRA_FINALIZER not in new.metadata.finalizers:
            observer.deallocated_uids.discard(claim.metadata.uid)
        elif was_allocated:
            observer.deallocated_uids.add(claim.metadata.uid)
        if new is not None:
            controller.queue.add(_queue_key(new))
        if old is None or new is None or was_allocated != is_allocated:
            meta = claim.metadata
            owner_uid = device_claims.owner_uid(claim)
            for pod in observer.pod_cache.by_index(
                "resource claim", f"{meta.namespace}/{meta.name}"
            ):
                controller.queue.add(_queue_key(pod))
            for ref in meta.owner_references:
                if ref.uid == owner_uid:
                    controller.queue.add((PODS, meta.namespace, ref.name))

    def template_changed(_: object, new: ResourceClaimTemplate | None) -> None:
        if new is not None:
            template_key = f"{new.metadata.namespace}/{new.metadata.name}"
            for pod in observer.pod_cache.by_index("resource claim template", template_key):
                controller.queue.add(_queue_key(pod))

    observer.pod_cache.add_handler(pod_changed)
    observer.claim_cache.add_handler(claim_changed)
    observer.template_cache.add_handler(template_changed)


def _reconcile(observed: Observation) -> Iterator[Action]:
    if isinstance(observed, claims.Observed):
        return claims.reconcile(observed)
    return pod_claims.reconcile(observed)


def _queue_key(obj: Object) -> QueueKey:
    return obj.resource.plural, obj.metadata.namespace, obj.metadata.name


def _has_claims(pod: Pod) -> bool:
    return bool(pod.spec.resource_claims)


def _relevant_fields(pod: Pod) -> tuple[object, ...]:
    """Return the pod fields that its ResourceClaims depend on."""
    return pod.spec.node_name, pod.status.resource_claim_statuses

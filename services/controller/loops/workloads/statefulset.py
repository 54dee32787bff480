"""Wires up the StatefulSet controller, whose decisions are in `core/workloads/statefulset.py`."""

from collections.abc import Iterable, Iterator

from pybernetes.api.apps_v1 import ControllerRevision, StatefulSet
from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod
from pybernetes.client.kinds import Key, key_of
from pybernetes.component.workqueue import WorkQueue

from ...caches import Caches, candidates, owners_of, selector_key
from ...config import Config
from ...core.actions import Object
from ...core.workloads import history, statefulset, statefulset_claims
from ...core.workloads.statefulset_identity import desired_ordinals, ordinal_of, pod_name
from ..parts import ControllerContext, Loop
from .rollback import Rollbacks


def statefulsets(context: ControllerContext, config: Config) -> Loop:
    """Build the controller that keeps one pod for each ordinal of each StatefulSet.

    Kubernetes: `NewStatefulSetController`.
    """
    caches = context.caches
    sets = caches.of(StatefulSet)
    # `owners_of` uses this index to find the sets that might adopt an orphan.
    sets.add_index("selector", lambda owner: (selector_key(owner, owner.spec.selector),))
    revisions = caches.revisions
    release = config.release
    pvcs = caches.of(PersistentVolumeClaim)
    rollbacks = Rollbacks(context, sets, statefulset.reconcile)

    async def observe(key: Key) -> statefulset.Observed | None:
        owner = sets.get(*key)
        if owner is None:
            return None
        namespace, _ = key
        pods_by_name = _pods_of(owner, caches)
        return statefulset.Observed(
            owner=owner,
            pods=tuple(pods_by_name.values()),
            revisions=candidates(revisions, owner, owner.spec.selector),
            # The revision, if any, that already has the name that the current template would get.
            colliding_revision=revisions.get(namespace, history.name_of(owner)),
            claims={
                name: pvc
                for name in _claim_names(owner, pods_by_name)
                if (pvc := pvcs.get(namespace, name)) is not None
            },
            now=context.clock.now(),
            release=release,
        )

    controller = rollbacks.controller("statefulset", observe=observe, needs=(revisions, pvcs))
    _add_handlers(caches, controller.queue)
    return controller


def _add_handlers(caches: Caches, queue: WorkQueue[Key]) -> None:
    """Register the event handlers that enqueue StatefulSets."""
    sets = caches.of(StatefulSet)

    def set_changed(old: StatefulSet | None, new: StatefulSet | None) -> None:
        if new is not None:
            queue.add(key_of(new))

    def child_changed(
        old: Pod | ControllerRevision | None, new: Pod | ControllerRevision | None
    ) -> None:
        for child in (old, new):
            if child is not None:
                for owner in owners_of(sets, child):
                    queue.add(key_of(owner))

    def name_freed(old: Object | None, new: Object | None) -> None:
        """Enqueue the set that may be waiting for a deleted object's name, `<set>-<suffix>`."""
        if old is not None and new is None:
            enqueue(old.metadata.namespace, old.metadata.name.rpartition("-")[0])

    def claim_changed(old: PersistentVolumeClaim | None, new: PersistentVolumeClaim | None) -> None:
        if (pvc := new or old) is not None:
            for name in _possible_set_names(pvc.metadata.name):
                enqueue(pvc.metadata.namespace, name)

    def enqueue(namespace: str, name: str) -> None:
        if sets.get(namespace, name) is not None:
            queue.add((namespace, name))

    sets.add_handler(set_changed)
    caches.of(PersistentVolumeClaim).add_handler(claim_changed)
    for handler in (child_changed, name_freed):
        caches.revisions.add_handler(handler)
        caches.pods.add_handler(handler)


def _pods_of(owner: StatefulSet, caches: Caches) -> dict[str, Pod]:
    """Return the owner's candidate pods, and any other pods that have its pod names."""
    candidate_pods = candidates(caches.pods, owner, owner.spec.selector)
    pods_by_name = {pod.metadata.name: pod for pod in candidate_pods}
    for ordinal in desired_ordinals(owner):
        name = pod_name(owner, ordinal)
        if name not in pods_by_name and (pod := caches.pods.get(owner.metadata.namespace, name)):
            pods_by_name[name] = pod
    return pods_by_name


def _possible_set_names(pvc_name: str) -> Iterator[str]:
    """Yield the possible StatefulSet names in a PVC name: `<template>-<set>-<ordinal>`.

    Both names may contain dashes, so `data-my-db-0` yields `my-db` and `db`.
    """
    rest = pvc_name.rpartition("-")[0]
    while rest := rest.partition("-")[2]:
        yield rest


def _claim_names(owner: StatefulSet, pod_names: Iterable[str]) -> Iterator[str]:
    """Yield the PVC names of all existing and desired pods."""
    existing_ordinals = {ordinal_of(owner, name) for name in pod_names}
    for ordinal in existing_ordinals.union(desired_ordinals(owner)):
        if ordinal is not None:
            yield from statefulset_claims.pvc_names(owner, ordinal)

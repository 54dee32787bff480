"""The ReplicaSet and ReplicationController controllers, which share their code."""

from typing import TypeVar

from pybernetes.api.apps_v1 import ReplicaSet
from pybernetes.api.core_v1 import Pod, ReplicationController
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key, key_of

from ...caches import candidates, owners_of, selector_key
from ...config import Config
from ...core import pods
from ...core.ownership import controller_of
from ...core.workloads import replicaset
from ...shell import Controller
from ..parts import ControllerContext, Loop

O = TypeVar("O", ReplicaSet, ReplicationController)  # noqa: E741 (an owner)


def replicasets(parts: ControllerContext, _: Config) -> Loop:
    caches = parts.caches
    return _keeping_replicas(parts, "replicaset", "replicaset-controller", caches.replicasets)


def replicationcontrollers(parts: ControllerContext, _: Config) -> Loop:
    owners = parts.caches.of(ReplicationController)
    owners.add_index("selector", lambda rc: (selector_key(rc, replicaset.selector_of(rc)),))
    return _keeping_replicas(parts, "replicationcontroller", "replication-controller", owners)


def _keeping_replicas(
    parts: ControllerContext, name: str, component: str, owners: Informer[O]
) -> Loop:
    caches = parts.caches

    async def observe(key: Key) -> replicaset.Observed | None:
        owner = owners.get(*key)
        if owner is None:
            return None
        found = candidates(caches.pods, owner, replicaset.selector_of(owner))
        active = sum(pods.is_active(pod) for pod in found)
        related = _related(owner) if active > replicaset.desired_replicas(owner) else ()
        return replicaset.Observed(owner, found, related, parts.clock.now(), loop.refusal(key))

    def _related(owner: ReplicaSet | ReplicationController) -> tuple[Pod, ...]:
        ref = controller_of(owner.metadata)
        if ref is None:
            return ()
        siblings = caches.replicasets.by_index("controller", ref.uid)
        return tuple(
            pod
            for sibling in siblings
            for pod in caches.pods.by_index("controller", sibling.metadata.uid)
        )

    loop: Controller[Key, replicaset.Observed] = parts.controller(
        name,
        component=component,
        observe=observe,
        reconcile=replicaset.reconcile,
        keys=lambda: map(key_of, owners.list()),
        needs=(owners, caches.pods),
        size=lambda seen: len(seen.pods),
    )

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        for pod in (old, new):
            if pod is not None:
                for owner in owners_of(owners, pod):
                    loop.queue.add(key_of(owner))

    def owner_changed(old: O | None, new: O | None) -> None:
        if new is not None:
            loop.queue.add(key_of(new))

    owners.add_handler(owner_changed)
    caches.pods.add_handler(pod_changed)
    return loop

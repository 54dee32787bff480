"""The Deployment controller."""

from pybernetes.api.apps_v1 import Deployment, ReplicaSet
from pybernetes.api.core_v1 import Pod
from pybernetes.client.kinds import Key, key_of

from ...caches import candidates, owners_of
from ...config import Config
from ...core import pods
from ...core.workloads import deployment, rollout
from ..parts import ControllerContext, Loop


def deployments(context: ControllerContext, _: Config) -> Loop:
    """Roll out each Deployment's template."""
    caches = context.caches

    async def observe(key: Key) -> deployment.Observed | None:
        owner = caches.deployments.get(*key)
        if owner is None:
            return None
        sets = candidates(caches.replicasets, owner, owner.spec.selector)
        running: tuple[Pod, ...] = ()
        if not rollout.is_rolling(owner):
            running = tuple(
                pod for rs in sets for pod in caches.pods.by_index("controller", rs.metadata.uid)
            )
        namespace, _ = key
        colliding_set = caches.replicasets.get(namespace, deployment.new_name(owner))
        return deployment.Observed(owner, sets, colliding_set, running, context.clock.now())

    controller = context.controller(
        "deployment",
        observe=observe,
        reconcile=deployment.reconcile,
        keys=lambda: map(key_of, caches.deployments.list()),
        needs=(caches.deployments, caches.replicasets, caches.pods),
    )

    def deployment_changed(old: Deployment | None, new: Deployment | None) -> None:
        if new is not None:
            controller.queue.add(key_of(new))

    def replicaset_changed(old: ReplicaSet | None, new: ReplicaSet | None) -> None:
        for rs in (old, new):
            if rs is not None:
                for owner in owners_of(caches.deployments, rs):
                    controller.queue.add(key_of(owner))

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        """With Recreate, enqueue the Deployment when an old pod terminates: the new pods wait for
        it.
        """
        if old is None or (new is not None and not pods.is_terminal(new)):
            return
        for rs in owners_of(caches.replicasets, old):
            for owner in owners_of(caches.deployments, rs):
                if not rollout.is_rolling(owner):
                    controller.queue.add(key_of(owner))

    caches.deployments.add_handler(deployment_changed)
    caches.replicasets.add_handler(replicaset_changed)
    caches.pods.add_handler(pod_changed)
    return controller

"""Wires up the Deployment controller, whose decisions are in `core/workloads/deployment.py`."""

from pybernetes.api.apps_v1 import Deployment, ReplicaSet
from pybernetes.api.core_v1 import Pod
from pybernetes.client.kinds import Key, key_of

from ...caches import candidates, controlled, owners_of
from ...config import Config
from ...core import pods
from ...core.workloads import deployment, rollout
from ..parts import ControllerContext, Loop
from .rollback import Rollbacks


def deployments(context: ControllerContext, _: Config) -> Loop:
    """Build the controller that rolls out each Deployment's template.

    Kubernetes: `NewDeploymentController`.
    """
    caches = context.caches
    rollbacks = Rollbacks(context, caches.deployments, deployment.reconcile)
    with_rollback: set[Key] = set()  # Deployments with automatic rollback, which reads their pods

    async def observe(key: Key) -> deployment.Observed | None:
        """Collect the inputs of one reconcile from the caches; None if the Deployment is gone."""
        owner = caches.deployments.get(*key)
        with_rollback.discard(key)
        if owner is None:
            return None
        if rollbacks.is_enabled(owner):
            with_rollback.add(key)
        replica_sets = candidates(caches.replicasets, owner, owner.spec.selector)
        owned_pods: tuple[Pod, ...] = ()
        # Only automatic rollback and the Recreate strategy look at pods.
        if key in with_rollback or not rollout.is_rolling(owner):
            owned_pods = tuple(pod for rs in replica_sets for pod in controlled(caches.pods, rs))
        namespace, _ = key
        # A ReplicaSet may already have the name that a new one for this template would get.
        colliding_set = caches.replicasets.get(namespace, deployment.new_name(owner))
        now = context.clock.now()
        error = controller.rejection_message(key)
        return deployment.Observed(
            owner=owner,
            sets=replica_sets,
            colliding_set=colliding_set,
            pods=owned_pods,
            now=now,
            last_error=error,
        )

    controller = rollbacks.controller("deployment", observe=observe, needs=(caches.replicasets,))

    def deployment_changed(old: Deployment | None, new: Deployment | None) -> None:
        if new is not None:
            controller.queue.add(key_of(new))

    def replicaset_changed(old: ReplicaSet | None, new: ReplicaSet | None) -> None:
        """Enqueue the ReplicaSet's Deployment, or those that may adopt it.

        Kubernetes: `addReplicaSet`, `updateReplicaSet`, `deleteReplicaSet`.
        """
        for rs in (old, new):
            if rs is not None:
                for owner in owners_of(caches.deployments, rs):
                    controller.queue.add(key_of(owner))

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        """Enqueue the pod's Deployment for automatic rollback, or for Recreate if the pod ended.

        Kubernetes: `deletePod`, `getDeploymentForPod`.
        """
        has_ended = new is None or pods.is_terminal(new)
        if old is None or not (with_rollback or has_ended):
            return
        for rs in owners_of(caches.replicasets, old):
            for owner in owners_of(caches.deployments, rs):
                if key_of(owner) in with_rollback or (has_ended and not rollout.is_rolling(owner)):
                    controller.queue.add(key_of(owner))

    caches.deployments.add_handler(deployment_changed)
    caches.replicasets.add_handler(replicaset_changed)
    caches.pods.add_handler(pod_changed)
    return controller

"""Wires up the ReplicaSet and ReplicationController controllers, which share one reconciler."""

from pybernetes.api.apps_v1 import ReplicaSet
from pybernetes.api.core_v1 import Pod, ReplicationController
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key, key_of

from ...caches import candidates, controlled, controller_keys, owners_of, selector_key
from ...config import Config
from ...core import pods
from ...core.workloads import replicaset
from ...shell import Controller
from ..parts import ControllerContext, Loop


def replicasets(context: ControllerContext, config: Config) -> Loop:
    owners = context.caches.replicasets
    return _replica_controller(context, config, "replicaset", "replicaset-controller", owners)


def replicationcontrollers(context: ControllerContext, config: Config) -> Loop:
    owners = context.caches.of(ReplicationController)
    owners.add_index("selector", lambda rc: (selector_key(rc, replicaset.selector_of(rc)),))
    return _replica_controller(
        context, config, "replicationcontroller", "replication-controller", owners
    )


def _replica_controller[Owner: (ReplicaSet, ReplicationController)](
    context: ControllerContext, config: Config, name: str, component: str, owners: Informer[Owner]
) -> Loop:
    """Build the controller for the kind in `owners`; `component` is the source of its Events.

    Kubernetes: `NewBaseController`.
    """
    caches = context.caches
    reports_terminating = not config.release.disables("DeploymentReplicaSetTerminatingReplicas")

    async def observe(key: Key) -> replicaset.Observed | None:
        """Collect the input of one reconcile from the caches; None if the owner is gone."""
        owner = owners.get(*key)
        if owner is None:
            return None
        candidate_pods = candidates(caches.pods, owner, replicaset.selector_of(owner))
        active_count = sum(pods.is_active(pod) for pod in candidate_pods)
        # Related pods are needed only to choose which surplus pods to delete.
        has_surplus = active_count > replicaset.desired_replicas(owner)
        related = related_pods(owner) if has_surplus else ()
        now = context.clock.now()
        error = controller.rejection_message(key)
        return replicaset.Observed(
            owner=owner,
            pods=candidate_pods,
            related=related,
            now=now,
            last_error=error,
            reports_terminating=reports_terminating,
        )

    def related_pods(owner: ReplicaSet | ReplicationController) -> tuple[Pod, ...]:
        """Return the pods of all ReplicaSets that have the same controller as `owner`.

        Kubernetes: `getIndirectlyRelatedPods`, `getReplicaSetsWithSameController`.
        """
        parent_keys = controller_keys(owner)
        siblings = (
            rs for key in parent_keys for rs in caches.replicasets.by_index("controller", key)
        )
        return tuple(pod for sibling in siblings for pod in controlled(caches.pods, sibling))

    controller: Controller[Key, replicaset.Observed] = context.controller(
        name,
        component=component,
        observe=observe,
        reconcile=replicaset.reconcile,
        keys=lambda: map(key_of, owners.list()),
        needs=(owners, caches.pods),
        size=lambda observed: len(observed.pods),
    )

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        for pod in (old, new):
            if pod is not None:
                for owner in owners_of(owners, pod):
                    controller.queue.add(key_of(owner))

    def owner_changed(old: Owner | None, new: Owner | None) -> None:
        if new is not None:
            controller.queue.add(key_of(new))

    owners.add_handler(owner_changed)
    caches.pods.add_handler(pod_changed)
    return controller

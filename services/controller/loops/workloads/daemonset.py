"""Wires up the DaemonSet controller, whose decisions are in `core/workloads/daemonset.py`."""

from pybernetes.api.apps_v1 import ControllerRevision, DaemonSet
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key, key_of
from pybernetes.component.workqueue import WorkQueue

from ...caches import Caches, candidates, owners_of, selector_key
from ...config import Config
from ...core.ownership import controller_of
from ...core.workloads import daemonset, history
from ...core.workloads.daemonset_failures import Failures
from ...core.workloads.daemonset_nodes import Fit, NodeRequirements
from ..parts import ControllerContext, Loop
from .rollback import Rollbacks


def daemonsets(context: ControllerContext, _: Config) -> Loop:
    """Build the controller that keeps a pod of each DaemonSet on every eligible node.

    Kubernetes: `NewDaemonSetsController`.
    """
    caches = context.caches
    clock = context.clock
    daemonset_cache = caches.of(DaemonSet)
    # `owners_of` uses this index to find the DaemonSets that might adopt an orphan.
    daemonset_cache.add_index("selector", lambda ds: (selector_key(ds, ds.spec.selector),))
    revisions = caches.revisions
    rollbacks = Rollbacks(context, daemonset_cache, daemonset.reconcile)
    failures: dict[Key, Failures] = {}  # each DaemonSet's back-off for replacing failed pods

    async def observe(key: Key) -> daemonset.Observed | None:
        owner = daemonset_cache.get(*key)
        if owner is None:
            failures.pop(key, None)
            return None
        candidate_pods = candidates(caches.pods, owner, owner.spec.selector)
        failed = [pod for pod in candidate_pods if pod.status.phase == "Failed"]
        now = clock.now()
        namespace, _ = key
        return daemonset.Observed(
            owner=owner,
            nodes=tuple(caches.nodes.list()),
            pods=candidate_pods,
            revisions=candidates(revisions, owner, owner.spec.selector),
            # The revision, if any, that already has the name for the current template.
            colliding_revision=revisions.get(namespace, history.name_of(owner)),
            replaceable=failures.setdefault(key, Failures()).due(owner, failed, now),
            now=now,
        )

    controller = rollbacks.controller(
        "daemonset",
        observe=observe,
        needs=(revisions,),
        size=lambda observed: len(observed.pods) + len(observed.nodes),
    )
    _add_handlers(caches, daemonset_cache, revisions, controller.queue)
    return controller


def _add_handlers(
    caches: Caches,
    daemonset_cache: Informer[DaemonSet],
    revisions: Informer[ControllerRevision],
    queue: WorkQueue[Key],
) -> None:
    """Register the event handlers that enqueue DaemonSets."""

    def owner_changed(old: DaemonSet | None, new: DaemonSet | None) -> None:
        if new is not None:
            queue.add(key_of(new))

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        for pod in (old, new):
            if pod is not None:
                for owner in owners_of(daemonset_cache, pod):
                    queue.add(key_of(owner))

    def revision_changed(old: ControllerRevision | None, new: ControllerRevision | None) -> None:
        for revision in (old, new):
            if revision is not None:
                for owner in owners_of(daemonset_cache, revision):
                    if old is not None or not _is_externally_created(revision, owner):
                        queue.add(key_of(owner))

    def node_changed(old: Node | None, new: Node | None) -> None:
        """Enqueue the DaemonSets for which the node's eligibility changed.

        Kubernetes: `syncNodeUpdate`.
        """
        if old is not None and new is not None and _has_same_labels_and_taints(old, new):
            return
        for owner in daemonset_cache.list():
            requirements = NodeRequirements(owner)
            old_fit = requirements.of(old) if old else Fit.EXCLUDED
            new_fit = requirements.of(new) if new else Fit.EXCLUDED
            if old_fit != new_fit or new is None:
                queue.add(key_of(owner))

    daemonset_cache.add_handler(owner_changed)
    revisions.add_handler(revision_changed)
    caches.pods.add_handler(pod_changed)
    caches.nodes.add_handler(node_changed)


def _has_same_labels_and_taints(old: Node, new: Node) -> bool:
    return old.metadata.labels == new.metadata.labels and old.spec.taints == new.spec.taints


def _is_externally_created(revision: ControllerRevision, owner: DaemonSet) -> bool:
    """Whether another client created this ControllerRevision for the owner.

    As in Kubernetes, such a creation triggers no reconcile, which would delete a duplicate
    revision. The conformance suite expects the duplicate to stay until something else changes.
    """
    is_owned = controller_of(revision.metadata) is not None
    return is_owned and revision.metadata.name != history.name_of(owner)

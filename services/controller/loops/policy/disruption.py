"""The disruption controller: PDBs, and stale DisruptionTarget conditions of pods.

One work queue holds both PDBs and pods. A pod is enqueued if its DisruptionTarget condition can
become stale.
"""

from collections.abc import Iterable, Iterator

from pybernetes.api.apps_v1 import Deployment, ReplicaSet
from pybernetes.api.core_v1 import Pod, PodTemplateSpec
from pybernetes.api.meta_v1 import OwnerReference
from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.client.informer import Informer
from pybernetes.machinery import labels

from ...caches import match_labels_key, selector_key
from ...config import Config
from ...core.ownership import controller_of
from ...core.policy import disruption
from ...shell import Controller
from ..parts import ControllerContext, Loop
from .scales import Scales

type ObjectKey = tuple[str, str, str]
"""Plural, namespace and name."""

PODS = Pod.resource.plural
PDBS = PodDisruptionBudget.resource.plural


def disruption_budgets(context: ControllerContext, _: Config) -> Loop:
    """Update each PDB's allowed disruptions, and reset stale DisruptionTarget conditions."""
    caches = context.caches
    clock = context.clock
    pdbs = caches.of(PodDisruptionBudget)
    pdbs.add_index("selector", _selector_keys)
    scales = Scales(context)

    async def observe(object_key: ObjectKey) -> disruption.Observation | None:
        plural, namespace, name = object_key
        if plural == PODS:
            pod = caches.pods.get(namespace, name)
            return None if pod is None else disruption.DisruptedPod(pod, clock.now())
        pdb = pdbs.get(namespace, name)
        if pdb is None:
            return None
        selected = _selected_pods(caches.pods, pdb)
        # By workload UID: the desired replicas, or an error message if they cannot be read. Only a
        # PDB with maxUnavailable or a percentage needs them.
        replicas: dict[str, int | str] = {}
        if disruption.needs_workload_replicas(pdb):
            for ref, owned_pod in _one_pod_per_controller(selected):
                workload_uid, scale = await scales.of(ref, owned_pod)
                replicas[workload_uid] = scale
        return disruption.Observed(pdb, selected, replicas, clock.now())

    controller: Controller[ObjectKey, disruption.Observation] = context.controller(
        "disruption",
        observe=observe,
        reconcile=disruption.reconcile,
        keys=lambda: (
            *(_object_key(pdb) for pdb in pdbs.list()),
            *(_object_key(pod) for pod in caches.pods.list() if disruption.stale_at(pod)),
        ),
        needs=(pdbs, caches.pods, caches.replicasets, caches.deployments),
        size=lambda observed: (
            len(observed.pods) if isinstance(observed, disruption.Observed) else 0
        ),
    )

    def enqueue_pdbs_of(pod_or_template: Pod | PodTemplateSpec, namespace: str) -> None:
        for pdb in _matching_pdbs(pdbs, pod_or_template, namespace):
            controller.queue.add(_object_key(pdb))

    def pdb_changed(old: PodDisruptionBudget | None, new: PodDisruptionBudget | None) -> None:
        if new is not None:
            controller.queue.add(_object_key(new))

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        if new is not None and disruption.stale_at(new):
            controller.queue.add(_object_key(new))
        if old is not None and new is not None and disruption.is_irrelevant_update(old, new):
            return
        for pod in (old, new):
            if pod is not None:
                enqueue_pdbs_of(pod, pod.metadata.namespace)

    def owner_changed(
        old: Deployment | ReplicaSet | None, new: Deployment | ReplicaSet | None
    ) -> None:
        if new is not None and (old is None or old.spec.replicas != new.spec.replicas):
            enqueue_pdbs_of(new.spec.template, new.metadata.namespace)

    pdbs.add_handler(pdb_changed)
    caches.pods.add_handler(pod_changed)
    caches.deployments.add_handler(owner_changed)
    caches.replicasets.add_handler(owner_changed)
    return controller


def _object_key(obj: Pod | PodDisruptionBudget) -> ObjectKey:
    return (obj.resource.plural, obj.metadata.namespace, obj.metadata.name)


def _selector_keys(pdb: PodDisruptionBudget) -> tuple[str, ...]:
    """Index function: the label key of a PDB's selector; a PDB without one matches no pods."""
    if pdb.spec.selector is None:
        return ()
    return (selector_key(pdb, pdb.spec.selector),)


def _one_pod_per_controller(pods: Iterable[Pod]) -> Iterable[tuple[OwnerReference, Pod]]:
    by_uid = {ref.uid: (ref, pod) for pod in pods if (ref := controller_of(pod.metadata))}
    return by_uid.values()


def _selected_pods(pod_cache: Informer[Pod], pdb: PodDisruptionBudget) -> tuple[Pod, ...]:
    """Return the pods that a PDB selects. Kubernetes: `getPodsForPdb`."""
    selector = pdb.spec.selector
    if selector is None:
        return ()
    matcher = labels.from_label_selector(selector)
    candidates = pod_cache.by_index("label", selector_key(pdb, selector))
    return tuple(pod for pod in candidates if matcher.matches(pod.metadata.labels))


def _matching_pdbs(
    pdbs: Informer[PodDisruptionBudget], pod_or_template: Pod | PodTemplateSpec, namespace: str
) -> Iterator[PodDisruptionBudget]:
    """Yield the PDBs that select these labels. Kubernetes: `getPdbForPod`."""
    pod_labels = pod_or_template.metadata.labels
    # A PDB is indexed under one of its matchLabels, or under its namespace if it has none.
    index_keys = {
        match_labels_key(namespace, {}),
        *(match_labels_key(namespace, {label: value}) for label, value in pod_labels.items()),
    }
    for index_key in sorted(index_keys):
        for pdb in pdbs.by_index("selector", index_key):
            if labels.from_label_selector(pdb.spec.selector).matches(pod_labels):
                yield pdb

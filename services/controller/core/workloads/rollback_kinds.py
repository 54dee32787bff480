"""Gives automatic rollback (`rollback.py`) one view of Deployments, StatefulSets and DaemonSets.

A Deployment keeps its revisions in ReplicaSets, and the other two in ControllerRevisions. Both
become a `Revision` here.
"""

from collections.abc import Iterable, Mapping
from functools import partial

from msgspec.structs import replace

from pybernetes.api.apps_v1 import DaemonSet, ReplicaSet, StatefulSet
from pybernetes.api.core_v1 import Node, Pod, PodTemplateSpec
from pybernetes.machinery import well_known

from .. import pods
from ..actions import Create, Object
from ..ownership import controller_of
from . import (
    daemonset,
    deployment,
    history,
    replicaset,
    rollback,
    statefulset,
    statefulset_identity,
)
from .daemonset_nodes import Fit, NodeRequirements, PodFactory
from .rollback_evidence import Revision
from .rollback_inputs import Inputs
from .rollout import by_creation
from .templates import without_hash

type KindObserved = deployment.Observed | statefulset.Observed | daemonset.Observed


def translate(
    observed: KindObserved,
    settings: Mapping[str, str],
    nodes: Mapping[str, Node],
    *,
    is_refused: bool,
) -> rollback.Observed:
    """Convert the inputs of a workload's controller to those of the rollback state machine.

    `settings` are the annotations that configure rollback. `is_refused` says whether the API server
    rejected a write of the workload's last reconcile.
    """
    owner = observed.owner
    active_pods = [pod for pod in observed.pods if pods.is_active(pod)]
    template = owner.spec.template
    if isinstance(observed, deployment.Observed):
        revisions = _revisions_of_deployment(observed, active_pods)
        owned = [rs for rs in observed.sets if rs.metadata.name in revisions]
        if new := deployment.split_sets(observed.owner, owned).new:
            # `new` is the ReplicaSet of the current template. Its copy of the template is the one
            # to compare below, because it may spell quantities differently, as in "1" and "1000m".
            template = revisions[new.metadata.name].template
        condition_types = {
            condition.type for rs in observed.sets for condition in rs.status.conditions
        }
        is_refused = is_refused or replicaset.FAILURE in condition_types
    else:
        revisions = _controller_revisions(observed, active_pods)
    if isinstance(observed, daemonset.Observed):
        requirements = NodeRequirements(observed.owner)
        desired = sum(requirements.of(node) is Fit.ELIGIBLE for node in observed.nodes)
    else:
        desired = 1 if observed.owner.spec.replicas is None else observed.owner.spec.replicas
    # The name of the revision that has the workload's template; "" if there is none yet.
    current = next(
        (name for name, revision in revisions.items() if revision.template == template), ""
    )
    return rollback.Observed(
        owner=owner,
        settings=settings,
        revisions=revisions,
        current=current,
        desired=desired,
        nodes=nodes,
        is_refused=is_refused,
        inputs=Inputs(),
        now=observed.now,
    )


def _revisions_of_deployment(
    observed: deployment.Observed, active_pods: Iterable[Pod]
) -> dict[str, Revision]:
    """Return a Deployment's revisions by name, oldest first."""
    pods_by_set_uid: dict[str, list[Pod]] = {}
    for pod in active_pods:
        pods_by_set_uid.setdefault(_controller_uid(pod), []).append(pod)
    return {
        rs.metadata.name: Revision(
            template=without_hash(rs.spec.template),
            pods=pods_by_set_uid.get(rs.metadata.uid, ()),
            change_cause=rs.metadata.annotations.get(well_known.CHANGE_CAUSE),
            new_pod=partial(_create_replica_set_pod, rs),
        )
        for rs in sorted(observed.sets, key=by_creation)
        if _controller_uid(rs) == observed.owner.metadata.uid
    }


def _controller_revisions(
    observed: statefulset.Observed | daemonset.Observed, active_pods: Iterable[Pod]
) -> dict[str, Revision]:
    """Return a StatefulSet's or DaemonSet's revisions by name, newest first."""
    uid = observed.owner.metadata.uid
    pods_by_revision_label: dict[str, list[Pod]] = {}
    for pod in active_pods:
        if _controller_uid(pod) == uid:
            label = pod.metadata.labels.get(history.POD_HASH, "")
            pods_by_revision_label.setdefault(label, []).append(pod)
    revisions = {}
    for revision in reversed(history.in_order(observed.revisions)):
        if _controller_uid(revision) == uid:
            meta = revision.metadata
            template = history.template_of(revision)
            # A DaemonSet's pods are labelled with the revision's hash, a StatefulSet's with its
            # name.
            label = meta.labels.get(history.POD_HASH, meta.name)
            revisions[meta.name] = Revision(
                template=template,
                pods=pods_by_revision_label.get(label, ()),
                change_cause=meta.annotations.get(well_known.CHANGE_CAUSE),
                new_pod=partial(_create_revision_pod, observed.owner, label, template),
            )
    return revisions


def _create_replica_set_pod(rs: ReplicaSet) -> Create:
    return Create(Pod, replicaset.new_pod(rs))


def _create_revision_pod(
    owner: StatefulSet | DaemonSet, revision_label: str, template: PodTemplateSpec
) -> Create:
    """Return the creation of a typical pod of a ControllerRevision, for a dry run."""
    if isinstance(owner, StatefulSet):
        version = statefulset_identity.Version(revision_label, template)
        return Create(Pod, statefulset_identity.new_pod(owner, 0, version))
    restored = replace(owner, spec=replace(owner.spec, template=template))
    return Create(Pod, PodFactory(restored, revision_label).pod("any-node"))


def _controller_uid(obj: Object) -> str:
    ref = controller_of(obj.metadata)
    return "" if ref is None else ref.uid

"""Translates what the Deployment, StatefulSet and DaemonSet reconcilers observe for `rollback`."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any, TypeAlias

from pybernetes.api.core_v1 import Node, Pod

from .. import pods
from ..actions import Action, Object
from ..ownership import controller_of
from . import daemonset, deployment, history, rollback, statefulset
from .daemonset_nodes import Fit, NodeRequirements
from .replicaset import FAILURE
from .rollback_evidence import Revision
from .rollout import by_creation
from .templates import without_hash

KindObserved: TypeAlias = deployment.Observed | statefulset.Observed | daemonset.Observed


def reconcile(
    observed: KindObserved,
    roll: Callable[[Any], Iterator[Action]],
    settings: Mapping[str, str],
    nodes: Mapping[str, Node],
    refusal: str,
) -> Iterator[Action]:
    """Run `roll`, the kind's reconciler, behind the rollback step."""
    owner = observed.owner
    active = [pod for pod in observed.pods if pods.is_active(pod)]
    if isinstance(observed, deployment.Observed):
        revisions = _replica_sets(observed, active)
        new = deployment.split_sets(observed.owner, observed.sets).new
        failures = [x.message for x in new.status.conditions if x.type == FAILURE] if new else []
        refusal = failures[0] if failures else refusal
    else:
        revisions = _controller_revisions(observed, active)
    if isinstance(observed, daemonset.Observed):
        requirements = NodeRequirements(observed.owner)
        desired = sum(requirements.of(node) is Fit.ELIGIBLE for node in observed.nodes)
    else:
        desired = 1 if observed.owner.spec.replicas is None else observed.owner.spec.replicas
    return rollback.reconcile(
        rollback.Observed(owner, settings, revisions, desired, nodes, refusal, observed.now),
        lambda effective: roll(replace(observed, owner=effective)),
    )


def _replica_sets(observed: deployment.Observed, active: Iterable[Pod]) -> dict[str, Revision]:
    by_set: dict[str, list[Pod]] = {}
    for pod in active:
        by_set.setdefault(_controller_uid(pod), []).append(pod)
    return {
        rs.metadata.name: Revision(without_hash(rs.spec.template), by_set.get(rs.metadata.uid, ()))
        for rs in sorted(observed.sets, key=by_creation)
        if _controller_uid(rs) == observed.owner.metadata.uid
    }


def _controller_revisions(
    observed: statefulset.Observed | daemonset.Observed, active: Iterable[Pod]
) -> dict[str, Revision]:
    uid = observed.owner.metadata.uid
    by_label: dict[str, list[Pod]] = {}
    for pod in active:
        if _controller_uid(pod) == uid:
            by_label.setdefault(pod.metadata.labels.get(history.POD_HASH, ""), []).append(pod)
    return {
        each.metadata.name: Revision(
            history.template_of(each),
            by_label.get(each.metadata.labels.get(history.POD_HASH, each.metadata.name), ()),
        )
        for each in reversed(history.in_order(observed.revisions))
        if _controller_uid(each) == uid
    }


def _controller_uid(obj: Object) -> str:
    ref = controller_of(obj.metadata)
    return "" if ref is None else ref.uid

"""The disruption controller: PDBs, and stale DisruptionTarget conditions of pods."""

from collections.abc import Iterator
from typing import TypeAlias

from pybernetes.api.apps_v1 import Deployment, ReplicaSet
from pybernetes.api.core_v1 import Pod, PodTemplateSpec
from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.client.informer import Informer
from pybernetes.machinery import labels

from ...caches import key_for, selector_key
from ...config import Config
from ...core import pods
from ...core.ownership import controller_of
from ...core.policy import disruption
from ...shell import Controller
from ..parts import Loop, Parts
from .scales import Scales

What: TypeAlias = tuple[str, str, str]
"""Plural, namespace and name."""

PODS = Pod.resource.plural
BUDGETS = PodDisruptionBudget.resource.plural


def disruption_budgets(parts: Parts, _: Config) -> Loop:
    """Update each PDB's allowed disruptions, and reset stale DisruptionTarget conditions."""
    caches, clock = parts.caches, parts.clock
    budgets = caches.of(PodDisruptionBudget)
    budgets.add_index("selector", _selector_keys)
    scales = Scales(parts)

    async def observe(what: What) -> disruption.Observation | None:
        plural, *key = what
        if plural == PODS:
            pod = caches.pods.get(*key)
            return None if pod is None else disruption.DisruptedPod(pod, clock.now())
        budget = budgets.get(*key)
        if budget is None:
            return None
        found = _selected(caches.pods, budget)
        known: dict[str, int | str] = {}
        if disruption.needs_scales(budget):
            refs = {ref.uid: ref for pod in found if (ref := controller_of(pod.metadata))}
            for uid, ref in refs.items():
                known[uid] = await scales.of(ref, budget.metadata.namespace)
        return disruption.Observed(budget, found, known, clock.now())

    loop: Controller[What, disruption.Observation] = parts.controller(
        "disruption",
        observe=observe,
        reconcile=disruption.reconcile,
        keys=lambda: (
            *(_what(budget) for budget in budgets.list()),
            *(_what(pod) for pod in caches.pods.list() if disruption.stale_at(pod)),
        ),
        needs=(budgets, caches.pods, caches.replicasets, caches.deployments),
        size=lambda seen: len(seen.pods) if isinstance(seen, disruption.Observed) else 0,
    )

    def look_at_budgets_of(described: Pod | PodTemplateSpec, namespace: str) -> None:
        for budget in _covering(budgets, described, namespace):
            loop.queue.add(_what(budget))

    def budget_changed(old: PodDisruptionBudget | None, new: PodDisruptionBudget | None) -> None:
        if new is not None:
            loop.queue.add(_what(new))

    def pod_changed(old: Pod | None, new: Pod | None) -> None:
        if new is not None and disruption.stale_at(new):
            loop.queue.add(_what(new))
        if old is not None and new is not None and _counts_same(old, new):
            return
        for pod in (old, new):
            if pod is not None:
                look_at_budgets_of(pod, pod.metadata.namespace)

    def owner_changed(
        old: Deployment | ReplicaSet | None, new: Deployment | ReplicaSet | None
    ) -> None:
        if new is not None and (old is None or old.spec.replicas != new.spec.replicas):
            look_at_budgets_of(new.spec.template, new.metadata.namespace)

    budgets.add_handler(budget_changed)
    caches.pods.add_handler(pod_changed)
    caches.deployments.add_handler(owner_changed)
    caches.replicasets.add_handler(owner_changed)
    return loop


def _what(obj: Pod | PodDisruptionBudget) -> What:
    return (obj.resource.plural, obj.metadata.namespace, obj.metadata.name)


def _selector_keys(budget: PodDisruptionBudget) -> tuple[str, ...]:
    """Index function: the label key of a PDB's selector; a PDB without one matches no pods."""
    if budget.spec.selector is None:
        return ()
    return (selector_key(budget, budget.spec.selector),)


def _selected(running: Informer[Pod], budget: PodDisruptionBudget) -> tuple[Pod, ...]:
    selector = budget.spec.selector
    if selector is None:
        return ()
    matching = labels.from_label_selector(selector)
    near = running.by_index("label", selector_key(budget, selector))
    return tuple(pod for pod in near if matching.matches(pod.metadata.labels))


def _covering(
    budgets: Informer[PodDisruptionBudget], described: Pod | PodTemplateSpec, namespace: str
) -> Iterator[PodDisruptionBudget]:
    held = described.metadata.labels
    keys = {key_for(namespace, {}), *(key_for(namespace, {key: held[key]}) for key in held)}
    for key in sorted(keys):
        for budget in budgets.by_index("selector", key):
            if labels.from_label_selector(budget.spec.selector).matches(held):
                yield budget


def _counts_same(old: Pod, new: Pod) -> bool:
    """Whether a pod update leaves all PDB counts unchanged."""
    return (
        pods.is_ready(old) == pods.is_ready(new)
        and old.metadata.labels == new.metadata.labels
        and old.metadata.uid == new.metadata.uid
        and (old.metadata.deletion_timestamp is None) == (new.metadata.deletion_timestamp is None)
        and controller_of(old.metadata) == controller_of(new.metadata)
    )

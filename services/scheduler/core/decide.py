"""Chooses a node for a pod in the current cluster: its nominated node first, then all nodes."""

import random
from collections.abc import Mapping

from .cluster import Cluster
from .framework import PodInfo, Profile, Rejection
from .nominations import Nominations
from .plugins.node_affinity import check_preferences
from .schedule import Assigned, Unschedulable, schedule


def decide(
    pod: PodInfo, profile: Profile, cluster: Cluster, nominations: Nominations, rng: random.Random
) -> Assigned | Unschedulable:
    """Choose a node, preferring the pod's nominated node if the pod fits there. Raises PluginError.

    Kubernetes: `schedulePod`, `evaluateNominatedNode`.
    """
    decision = _choose_node(pod, profile, cluster, nominations, rng)
    # Kubernetes parses the preferences only if it has to score, and it never scores a single node.
    if isinstance(decision, Assigned) and len(decision.totals) > 1:
        check_preferences(pod, profile)
    return decision


def _choose_node(
    pod: PodInfo, profile: Profile, cluster: Cluster, nominations: Nominations, rng: random.Random
) -> Assigned | Unschedulable:
    if cluster.is_large:
        from .columns.decide import Columns  # loads NumPy

        return cluster.view(Columns).decide(pod, profile, nominations, rng)
    nominated = cluster.node(nominations.node_of(pod.uid))
    if nominated is not None and nominated.node is not None:
        decision = schedule(pod, [nominated], profile, rng, nominations.rejection)
        if isinstance(decision, Assigned):
            return decision
    return schedule(pod, cluster.snapshot(), profile, rng, nominations.rejection)


def best_still_feasible(
    pod: PodInfo,
    totals: Mapping[str, int],
    profile: Profile,
    cluster: Cluster,
    nominations: Nominations,
    rng: random.Random,
) -> str | None:
    """Return the best-scored node that is still feasible after the wait for extenders.

    `totals` has the score of each candidate, by node name. Return None if none is feasible.
    """
    if any(prefilter.prefilter(pod) for prefilter in profile.prefilters):
        return None  # a prefilter has rejected the pod
    for name in sorted(totals, key=lambda name: (-totals[name], rng.random())):
        node = cluster.node(name)
        if node is None or node.node is None:
            continue
        if nominations.rejection(pod, node, profile) is None:
            return name
    return None


def unschedulable_after_extenders(
    pod: PodInfo,
    rejected: Mapping[str, Rejection],
    profile: Profile,
    cluster: Cluster,
    nominations: Nominations,
) -> Unschedulable | None:
    """Return the Unschedulable result, given the nodes that extenders rejected.

    Return None if a node that they were not called for is feasible.
    """
    rejections = {}
    for node in cluster.snapshot():
        rejection = rejected.get(node.name) or nominations.rejection(pod, node, profile)
        if rejection is None:
            return None
        rejections[node.name] = rejection
    return Unschedulable(rejections)

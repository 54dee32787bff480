"""The value of the map view: routes, Services, workloads with their pods, and nodes."""

import heapq
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import Final

from pybernetes.api.core_v1 import Pod, Service
from pybernetes.diagnosis.core.findings import Finding
from pybernetes.machinery.resource import Json

from . import pod_states, states, urls
from .cards import Cards
from .model import Model
from .pod_states import RANK, State
from .states import Summary
from .workloads import Batch, Key, Workload

CARDS_MAX: Final = 50
"""The limit for each of routes, Services and workloads."""
PODS_MAX: Final = 60
"""The maximum number of pods shown per workload."""
PODS_TOTAL_MAX: Final = 600
"""The total pod limit, split evenly between workloads; browsers lay out thousands of squares
slowly.
"""

MAPPED_RESOURCES: Final = frozenset(
    {
        "cronjobs.batch",
        "daemonsets.apps",
        "deployments.apps",
        "gateways.gateway.networking.k8s.io",
        "grpcroutes.gateway.networking.k8s.io",
        "httproutes.gateway.networking.k8s.io",
        "ingresses.networking.k8s.io",
        "jobs.batch",
        "nodes",
        "pods",
        "replicasets.apps",
        "replicationcontrollers",
        "services",
        "statefulsets.apps",
    }
)

Links = dict[Key, list[Key]]
"""The targets of each route or Service."""


def cluster_map(model: Model, namespace: str, search: str, findings: Sequence[Finding]) -> Json:
    """Return a `ClusterMap` of static/protocol.d.ts, in O(workloads + Services + nodes)."""
    cards = Cards(model, findings)
    roots = {each.key: each for each in model.workloads.roots(namespace)}
    workloads = {key: cards.of_workload(each) for key, each in roots.items()}
    by_key = {Key.of(each): each for each in model.snapshot.list(Service, namespace)}
    services: dict[Key, State] = {}
    backends: Links = {}
    for key, service in by_key.items():
        selected = cards.backends(service)
        services[key] = cards.of_service(service, selected)
        backends[key] = [each.key for each in selected]
    routes: dict[Key, State] = {}
    targets: Links = {}
    for key, route in model.routes.items():
        if namespace in ("", key.namespace):
            routes[key] = cards.state(key, route.summary.state)
            service_keys = (
                Key(name, service_namespace, "Service", "")
                for service_namespace, name in route.services
            )
            targets[key] = [each for each in service_keys if each in services]
    if words := search.lower().split():
        matches = _search(words, targets, backends, workloads)
        routes, services, workloads = (
            {key: state for key, state in each.items() if key in matches}
            for each in (routes, services, workloads)
        )
    shown_workloads = _choose(workloads, {}, {})
    shown_services = _choose(services, backends, shown_workloads)
    shown_routes = _choose(routes, targets, shown_services)
    limit = min(PODS_MAX, PODS_TOTAL_MAX // max(1, len(shown_workloads)))
    return {
        "routes": [
            cards.card(key, model.routes[key].summary)
            | _to(targets[key], shown_services)
            | {"urls": urls.of(model.snapshot, model.routes[key].obj)}
            for key in shown_routes
        ],
        "services": [
            cards.card(key, Summary(services[key], states.of_object(by_key[key]).detail))
            | _to(backends[key], shown_workloads)
            for key in shown_services
        ],
        "workloads": [_workload(cards, roots[key], limit) for key in shown_workloads],
        "moreRoutes": len(routes) - len(shown_routes),
        "moreServices": len(services) - len(shown_services),
        "moreWorkloads": len(workloads) - len(shown_workloads),
        "nodes": model.nodes.rows(),
        "unreadable": [each for each in model.unreadable(namespace) if each in MAPPED_RESOURCES],
    }


def _search(
    words: list[str], targets: Links, backends: Links, workloads: Iterable[Key]
) -> set[Key]:
    """Return the objects on the paths from route to workload whose names have all the words."""
    from_service: dict[Key, list[tuple[Key, ...]]] = {
        key: [(key, each) for each in to] or [(key,)] for key, to in backends.items()
    }
    paths = [*((key,) for key in workloads), *chain.from_iterable(from_service.values())]
    for key, to in targets.items():
        paths += [(key, *rest) for service in to for rest in from_service[service]] or [(key,)]
    matches: set[Key] = set()
    for path in paths:
        names = " ".join(each.name for each in path).lower()
        if all(word in names for word in words):
            matches.update(path)
    return matches


def _choose(
    states: Mapping[Key, State], links: Links, card_indexes: Mapping[Key, int]
) -> dict[Key, int]:
    """Return each shown card's index: unhealthy ones first, then those linked to `card_indexes`."""

    def priority(key: Key) -> tuple[bool, bool, int, Key]:
        rank = RANK[states[key]]
        is_linked = key in links and any(each in card_indexes for each in links[key])
        return rank > RANK["warning"], not is_linked, rank, key

    top_keys = heapq.nsmallest(CARDS_MAX, states, key=priority)
    return {key: index for index, key in enumerate(sorted(top_keys))}


def _to(keys: list[Key], card_indexes: Mapping[Key, int]) -> Json:
    return {"to": sorted(card_indexes[each] for each in keys if each in card_indexes)}


def _workload(cards: Cards, workload: Workload, limit: int) -> Json:
    batches = list(workload.batches())
    pods: list[Json] = [
        {
            "name": pod.metadata.name,
            "node": pod.spec.node_name,
            "state": batch.state,
            "status": pod_states.status(pod),
            "outdated": batch.is_outdated,
            "finished": pod.status.phase in ("Succeeded", "Failed"),
        }
        for batch, pod in _sample(batches, limit)
    ]
    pods.sort(key=lambda pod: str(pod["name"]))
    if workload.key in cards.severities:
        _mark_stuck(cards, workload.key.namespace, pods)
    more = sum(len(each.pods) for each in batches) - len(pods)
    return cards.card(workload.key, workload.summary()) | {"pods": pods, "morePods": more}


def _mark_stuck(cards: Cards, namespace: str, pods: list[Json]) -> None:
    """Apply a finding's severity to its pod and to starting pods with equal status."""
    stuck: dict[str, State] = {}
    for pod in pods:
        state = cards.state(Key(pod["name"], namespace, "Pod", ""), pod["state"])
        if pod["state"] == "busy" and state != "busy":
            stuck[pod["status"]] = state
        pod["state"] = state
    for pod in pods:
        if pod["state"] == "busy":
            pod["state"] = stuck.get(pod["status"], "busy")


def _sample(batches: list[Batch], limit: int) -> Iterator[tuple[Batch, Pod]]:
    """Yield the pods to show: unhealthy ones first, then a sample of the rest from each
    revision.
    """
    remaining = sum(len(each.pods) for each in batches if each.state == "ok")
    for batch in sorted(
        batches, key=lambda item: (item.state == "ok", RANK[item.state], item.is_outdated)
    ):
        count = min(limit, len(batch.pods))
        if batch.state == "ok":
            count = min(count, round(limit * len(batch.pods) / remaining))
            remaining -= len(batch.pods)
        limit -= count
        for pod in islice(batch.pods.values(), count):
            yield batch, pod

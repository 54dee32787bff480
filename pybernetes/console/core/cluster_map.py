"""Computes the web console's map: routes, Services, workloads with their pods, and nodes.

Each object is a card with a state. Cards are linked from route (an Ingress or a Gateway API route)
to Service to workload, and a pod is a small square on its workload's card. A large cluster does not
fit, so the map prefers what is unhealthy, and counts the rest.
"""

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
"""The most pods shown, split evenly between workloads; browsers lay out thousands slowly."""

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
    """Return the map as JSON, in the form that static/protocol.d.ts declares as `ClusterMap`.

    An empty `namespace` means all namespaces. This takes O(workloads + Services + nodes).
    """
    cards = Cards(model, findings)
    top_level_workloads = {workload.key: workload for workload in model.workloads.roots(namespace)}
    workload_states = {
        key: cards.of_workload(workload) for key, workload in top_level_workloads.items()
    }
    service_by_key = {
        Key.of(service): service for service in model.snapshot.list(Service, namespace)
    }
    service_states: dict[Key, State] = {}
    service_workloads: Links = {}
    for key, service in service_by_key.items():
        selected = cards.backends(service)
        service_states[key] = cards.of_service(service, selected)
        service_workloads[key] = [workload.key for workload in selected]
    route_states: dict[Key, State] = {}
    route_services: Links = {}
    for key, route in model.routes.items():
        if namespace in ("", key.namespace):
            route_states[key] = cards.state(key, route.summary.state)
            service_keys = (
                Key(name, service_namespace, kind="Service", group="")
                for service_namespace, name in route.services
            )
            route_services[key] = [target for target in service_keys if target in service_states]
    if words := search.lower().split():
        matches = _search(words, route_services, service_workloads, workload_states)
        route_states = {key: state for key, state in route_states.items() if key in matches}
        service_states = {key: state for key, state in service_states.items() if key in matches}
        workload_states = {key: state for key, state in workload_states.items() if key in matches}
    shown_workloads = _choose_cards(workload_states, links={}, target_positions={})
    shown_services = _choose_cards(service_states, service_workloads, shown_workloads)
    shown_routes = _choose_cards(route_states, route_services, shown_services)
    pods_per_workload = min(PODS_MAX, PODS_TOTAL_MAX // max(1, len(shown_workloads)))
    return {
        "routes": [
            cards.card(key, model.routes[key].summary)
            | _link_field(route_services[key], shown_services)
            | {"urls": urls.of(model.snapshot, model.routes[key].obj)}
            for key in shown_routes
        ],
        "services": [
            cards.card(
                key, Summary(service_states[key], states.of_object(service_by_key[key]).detail)
            )
            | _link_field(service_workloads[key], shown_workloads)
            for key in shown_services
        ],
        "workloads": [
            _workload_card(cards, top_level_workloads[key], pods_per_workload)
            for key in shown_workloads
        ],
        "moreRoutes": len(route_states) - len(shown_routes),
        "moreServices": len(service_states) - len(shown_services),
        "moreWorkloads": len(workload_states) - len(shown_workloads),
        "nodes": model.nodes.rows(),
        "unreadable": [name for name in model.unreadable(namespace) if name in MAPPED_RESOURCES],
    }


def _search(
    words: list[str], route_services: Links, service_workloads: Links, workloads: Iterable[Key]
) -> set[Key]:
    """Return the objects on every path (route, Service, workload) that matches a search.

    A path matches if each word occurs in the name of at least one of its objects.
    """
    # A Service or a route without targets is a path by itself.
    from_service: dict[Key, list[tuple[Key, ...]]] = {}
    for service, selected in service_workloads.items():
        from_service[service] = [(service, workload) for workload in selected] or [(service,)]
    paths = [*((key,) for key in workloads), *chain.from_iterable(from_service.values())]
    for route, services in route_services.items():
        from_route = [(route, *rest) for service in services for rest in from_service[service]]
        paths += from_route or [(route,)]
    matches: set[Key] = set()
    for path in paths:
        names = " ".join(key.name for key in path).lower()
        if all(word in names for word in words):
            matches.update(path)
    return matches


def _choose_cards(
    state_by_key: Mapping[Key, State], links: Links, target_positions: Mapping[Key, int]
) -> dict[Key, int]:
    """Choose the cards to show of one kind, and return the position of each.

    Unhealthy objects are preferred, then those that link to a card that is already chosen.
    """

    def priority(key: Key) -> tuple[bool, bool, int, Key]:
        rank = RANK[state_by_key[key]]
        is_linked = key in links and any(target in target_positions for target in links[key])
        is_healthy = rank > RANK["warning"]
        return is_healthy, not is_linked, rank, key

    top_keys = heapq.nsmallest(CARDS_MAX, state_by_key, key=priority)
    return {key: index for index, key in enumerate(sorted(top_keys))}


def _link_field(keys: list[Key], target_positions: Mapping[Key, int]) -> Json:
    """Return a card's `to` field: the positions of those of its targets that are shown."""
    return {"to": sorted(target_positions[key] for key in keys if key in target_positions)}


def _workload_card(cards: Cards, workload: Workload, limit: int) -> Json:
    """Return a workload's card with at most `limit` pods. A batch has pods of one state."""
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
        for batch, pod in _sample_pods(batches, limit)
    ]
    pods.sort(key=lambda pod: str(pod["name"]))
    if workload.key in cards.severities:
        _mark_stuck(cards, workload.key.namespace, pods)
    more = sum(len(batch.pods) for batch in batches) - len(pods)
    return cards.card(workload.key, workload.summary()) | {"pods": pods, "morePods": more}


def _mark_stuck(cards: Cards, namespace: str, pods: list[Json]) -> None:
    """Raise the state of each pod that has a finding to the severity of that finding.

    If such a pod seemed to be only starting ("busy"), all busy pods with the same status text, such
    as ContainerCreating, are taken to be stuck as well.
    """
    state_by_stuck_status: dict[str, State] = {}
    for pod in pods:
        state = cards.state(Key(pod["name"], namespace, kind="Pod", group=""), pod["state"])
        if pod["state"] == "busy" and state != "busy":
            state_by_stuck_status[pod["status"]] = state
        pod["state"] = state
    for pod in pods:
        if pod["state"] == "busy":
            pod["state"] = state_by_stuck_status.get(pod["status"], "busy")


def _sample_pods(batches: list[Batch], limit: int) -> Iterator[tuple[Batch, Pod]]:
    """Yield at most `limit` pods to show, starting with those that are not ok.

    The batches of ok pods share the remaining places in proportion to their sizes.
    """
    places_left = limit
    ok_pods_left = sum(len(batch.pods) for batch in batches if batch.state == "ok")

    def priority(batch: Batch) -> tuple[bool, int, bool]:
        return batch.state == "ok", RANK[batch.state], batch.is_outdated

    for batch in sorted(batches, key=priority):
        count = min(places_left, len(batch.pods))
        if batch.state == "ok":
            count = min(count, round(places_left * len(batch.pods) / ok_pods_left))
            ok_pods_left -= len(batch.pods)
        places_left -= count
        for pod in islice(batch.pods.values(), count):
            yield batch, pod

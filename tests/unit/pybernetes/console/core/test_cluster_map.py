"""The data that the console's cluster map view returns."""

from typing import Any

import msgspec
import pytest

from pybernetes.api.apps_v1 import Deployment, ReplicaSet
from pybernetes.api.core_v1 import Event, Pod
from pybernetes.console.core.cluster_map import CARDS_MAX, PODS_MAX, cluster_map
from pybernetes.console.core.model import Model
from pybernetes.diagnosis.core import diagnose
from pybernetes.diagnosis.core.findings import Finding, Ref
from pybernetes.diagnosis.core.gateway_objects import GROUP, kind_of
from pybernetes.machinery.resource import Json, Resource
from tests.support.console_objects import (
    application,
    ingress,
    model_of,
    node,
    pod,
    put,
    replica_set,
    service,
    workload,
)
from tests.support.scenes import NOW, condition, tree, typed

HttpRoute = kind_of(Resource(GROUP, "v1", "HTTPRoute", "httproutes", True))


def map_of(model: Model, search: str = "", namespace: str = "") -> Json:
    return cluster_map(model, namespace, search, [])


def fields(cards: list[Json], *names: str) -> list[Any]:
    rows = [tuple(each[name] for name in names) for each in cards]
    return rows if names[1:] else [each[0] for each in rows]


def test_a_rollback_marks_the_workload_but_not_what_still_serves() -> None:
    model = model_of(node("node-1"), ingress("shop", "web"), *application("web"))
    put(model, workload("Deployment", "web", conditions=[condition("RolledBack", "True")]))
    shown = cluster_map(model, "", "", diagnose.everything(model.snapshot, NOW))
    states = [fields(shown[each], "state") for each in ("routes", "services", "workloads")]
    assert states == [["ok"], ["ok"], ["warning"]]


def test_an_ingress_is_linked_through_its_service_to_pods_and_nodes() -> None:
    model = model_of(node("node-1"), ingress("shop", "web"), *application("web"))

    def card(resource: str, kind: str, name: str, detail: str) -> Json:
        return Ref(resource, kind, "default", name)._asdict() | {"state": "ok", "detail": detail}

    pod_entry = {"name": "web-1-0", "node": "node-1", "state": "ok", "status": "Running"}
    pods = {"pods": [pod_entry | {"outdated": False, "finished": False}], "morePods": 0}
    assert map_of(model) == {
        "routes": [
            card("ingresses.networking.k8s.io", "Ingress", "shop", "shop.test")
            | {"to": [0], "urls": ["http://shop.test/"]}
        ],
        "services": [card("services", "Service", "web", "80/TCP") | {"to": [0]}],
        "workloads": [card("deployments.apps", "Deployment", "web", "1/1 ready") | pods],
        "moreRoutes": 0,
        "moreServices": 0,
        "moreWorkloads": 0,
        "nodes": [("node-1", "ok", 1, 0, 25, 12)],
        "unreadable": [],
    }
    other_namespace = map_of(model, namespace="other")
    assert [
        len(other_namespace[item]) for item in ("routes", "services", "workloads", "nodes")
    ] == [
        0,
        0,
        0,
        1,
    ]


@pytest.mark.core
def test_a_rollout_shows_both_revisions_in_proportion() -> None:
    deployment = workload("Deployment", "web", 200, updatedReplicas=51)
    old = replica_set(deployment, 9)
    new = replica_set(deployment, 10)
    pods = [pod(f"web-{number:03}", old if number < 150 else new) for number in range(200)]
    starting = pod("web-new", new, waiting="ContainerCreating")
    (card,) = map_of(model_of(deployment, old, new, *pods, starting))["workloads"]
    pod_states = fields(card["pods"], "state", "outdated")
    assert pod_states == [("ok", True)] * 44 + [("ok", False)] * 15 + [("busy", False)]
    assert (card["state"], card["morePods"]) == ("busy", 201 - PODS_MAX)


def test_the_pod_limit_is_shared_evenly_between_workloads() -> None:
    objects = [each for number in range(20) for each in application(f"web-{number}", 40)]
    workloads = map_of(model_of(*objects))["workloads"]
    assert [(len(each["pods"]), each["morePods"]) for each in workloads] == [(30, 10)] * 20


def test_an_update_of_a_pod_does_not_change_which_pods_are_shown() -> None:
    objects = list(application("web", 2 * PODS_MAX))
    model = model_of(*objects)
    before = map_of(model)
    put(model, objects[3])
    assert map_of(model) == before


def test_stateful_sets_and_daemon_sets_mark_pods_of_other_revisions() -> None:
    database = workload("StatefulSet", "db", 2, updateRevision="db-2", updatedReplicas=1)
    agent = workload("DaemonSet", "agent", desiredNumberScheduled=2, updatedNumberScheduled=1)
    agent["metadata"]["annotations"] = {"deprecated.daemonset.template.generation": "2"}
    model = model_of(database, agent)
    for each in "12":
        put(model, pod(f"db-{each}", database, labels={"controller-revision-hash": f"db-{each}"}))
        put(model, pod(f"agent-{each}", agent, labels={"pod-template-generation": each}))
    actual = [
        (item["state"], fields(item["pods"], "outdated")) for item in map_of(model)["workloads"]
    ]
    assert actual == [("busy", [True, False])] * 2


def test_every_pod_belongs_to_one_workload() -> None:
    cron = tree("CronJob", "a", spec={"schedule": "@daily"})
    complete = [{"type": "Complete", "status": "True"}]
    job = workload("Job", "a-1", owner=cron, conditions=complete)
    rollout = tree("Rollout", "d")
    standalone = workload("ReplicaSet", "b")
    rollout_replica_set = workload("ReplicaSet", "d-1", owner=rollout)
    owners = [job, standalone, tree("Shop", "c"), rollout_replica_set, None, node("node-1")]
    pods = [pod(f"pod-{index}", owner) for index, owner in enumerate(owners)]
    model = model_of(*pods, cron, job, standalone, rollout_replica_set)
    model.add_resources([Resource("example.com", "v1", "Shop", "shops", True)])
    cards = map_of(model)["workloads"]
    assert fields(cards, "resource", "name", "state", "detail") == [
        ("cronjobs.batch", "a", "idle", "@daily"),
        ("replicasets.apps", "b", "ok", "1/1 ready"),
        ("shops.example.com", "c", "ok", "1/1 ready"),
        ("rollout.example.com", "d", "ok", "1/1 ready"),
        ("pods", "pod-4", "ok", "Running"),
        ("pods", "pod-5", "ok", "Running"),
    ]
    assert [fields(each["pods"], "name") for each in cards] == [
        [f"pod-{item}"] for item in range(6)
    ]


def test_workloads_with_an_owner_cycle_are_shown_separately() -> None:
    first = workload("ReplicaSet", "a", owner=workload("ReplicaSet", "b"))
    second = workload("ReplicaSet", "b", owner=first)
    assert fields(map_of(model_of(first, second))["workloads"], "name") == ["a", "b"]


def test_a_service_takes_the_state_of_its_workloads_while_no_pod_is_ready() -> None:
    failing = pod("c", waiting="CrashLoopBackOff", labels={"app": "c"})
    model = model_of(*map(service, "abcd"), workload("Deployment", "a", 0), failing)
    put(model, workload("Deployment", "b", readyReplicas=0))
    assert fields(map_of(model)["services"], "state", "to") == [
        ("idle", [0]),
        ("busy", [1]),
        ("error", [2]),
        ("warning", []),
    ]


def test_nodes_are_in_natural_order_with_the_totals_of_their_running_pods() -> None:
    succeeded = pod("done", node="node-2") | {"status": {"phase": "Succeeded"}}
    model = model_of(
        pod("a", node="node-2"), pod("b", node="node-2", waiting="ErrImagePull"), succeeded
    )
    put(model, node("node-10", "Unknown"), node("node-2"), node("node-9", unschedulable=True))
    assert map_of(model)["nodes"] == [
        ("node-2", "ok", 2, 1, 50, 25),
        ("node-9", "idle", 0, 0, 0, 0),
        ("node-10", "error", 0, 0, 0, 0),
    ]
    pods = [each for card in map_of(model)["workloads"] for each in card["pods"]]
    assert sorted(each["name"] for each in pods if not each["finished"]) == ["a", "b"]


def test_findings_override_states_and_mark_similarly_stuck_pods() -> None:
    deployment = workload("Deployment", "web", 3, readyReplicas=1)
    owner = replica_set(deployment, 1)
    pods = [pod(name, owner, waiting="ContainerCreating") for name in "ab"]
    model = model_of(deployment, owner, *pods, pod("c", owner))
    chain = tuple(Ref.of(typed(each)) for each in (deployment, owner, pods[0]))
    (card,) = cluster_map(model, "", "", [Finding("error", "FailedMount", "", chain)])["workloads"]
    assert (card["state"], fields(card["pods"], "state")) == ("error", ["error", "error", "ok"])


def test_truncation_keeps_unhealthy_and_linked_cards() -> None:
    model = model_of(pod("z", waiting="CrashLoopBackOff"), service("z", "nothing"))
    for number in range(2 * CARDS_MAX):
        name = f"app-{number:02}"
        owner = workload("Deployment", name)
        put(model, owner, pod(name, owner, labels={"app": name}))
        put(model, service(f"to-{99 - number:02}", name), ingress(name, f"to-{99 - number:02}"))
    value = map_of(model)
    assert fields(value["workloads"], "name")[-2:] == ["app-48", "z"]
    assert fields(value["services"], "to") == [[48 - item] for item in range(49)] + [[]]
    assert fields(value["routes"], "to") == [[48 - item] for item in range(49)] + [[]]
    assert [value[f"more{item}"] for item in ("Routes", "Services", "Workloads")] == [50, 51, 51]


@pytest.mark.parametrize(
    ("search", "expected"),
    [
        ("SHOP", [["shop"], ["front"], ["web"]]),
        ("web fro", [["shop"], ["front"], ["web"]]),
        ("web", [["shop"], ["front", "web"], ["web"]]),
        ("db", [[], ["db"], ["db"]]),
        ("dangling", [["dangling"], [], []]),
        ("web db", [[], [], []]),
    ],
)
def test_a_search_keeps_the_paths_that_match_all_words(search: str, expected: Any) -> None:
    model = model_of(*application("web"), *application("db"), service("front", "web"))
    put(model, ingress("shop", "front"), ingress("dangling", "missing"))
    value = map_of(model, search)
    assert [fields(value[each], "name") for each in ("routes", "services", "workloads")] == expected


def test_malformed_gateway_routes_are_tolerated() -> None:
    model = model_of(service("web"))
    refs = [
        {"name": "web"},
        {"name": "web", "kind": "Bucket"},
        {"name": "web", "namespace": "x"},
        1,
    ]
    refused = {"parents": [{"conditions": [{"type": "Accepted", "status": "False"}]}]}
    for route in (
        tree("HTTPRoute", "a", spec={"hostnames": list("xyz"), "rules": [{"backendRefs": refs}]}),
        tree("HTTPRoute", "b", spec={"hostnames": 1, "rules": "no"}, status=refused),
        tree("HTTPRoute", "c", spec=[], status="no"),
    ):
        model.apply(None, msgspec.convert(route, HttpRoute))
    assert fields(map_of(model)["routes"], "state", "detail", "to") == [
        ("ok", "x, y +1", [0]),
        ("error", "*", []),
        ("ok", "*", []),
    ]


def test_a_user_who_may_list_only_pods_sees_them_by_owner() -> None:
    model = model_of(*(each for each in application("web", 2) if each["kind"] == "Pod"))
    for kind in (Deployment, ReplicaSet, Event):
        model.set_readable(kind, [])
    model.set_readable(Pod, ["default"])
    value = map_of(model, namespace=model.scope("", "default"))
    assert fields(value["workloads"], "kind", "detail") == [("ReplicaSet", "2/2 ready")]
    assert value["unreadable"] == ["deployments.apps", "replicasets.apps"]

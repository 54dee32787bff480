"""The EndpointSlice and Endpoints reconcilers."""

from datetime import UTC, datetime
from typing import Any

import msgspec
from msgspec.structs import replace

from pybernetes.api.core_v1 import Endpoints, Pod, Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.machinery.well_known import LAST_CHANGE_TRIGGER_TIME
from pybernetes.services.controller.core.actions import Create, Delete, Patch
from pybernetes.services.controller.core.networking import endpoints, endpointslice


def service(**spec: Any) -> Service:
    ports = [{"name": "http", "protocol": "TCP", "port": 80, "targetPort": "web"}]
    tree = {
        "metadata": {"name": "web", "namespace": "ns", "uid": "svc", "labels": {"team": "a"}},
        "spec": {"selector": {"app": "web"}, "ports": ports, "clusterIP": "10.96.0.9", **spec},
    }
    return msgspec.convert(tree, Service)


def pod(number: int, *, ready: bool = True, terminating: bool = False, port: int = 8080) -> Pod:
    meta: dict[str, Any] = {"name": f"p{number}", "namespace": "ns", "uid": f"u{number}"}
    meta["labels"] = {"app": "web"}
    if terminating:
        meta["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    container = {"name": "c", "ports": [{"name": "web", "containerPort": port}]}
    status = {
        "phase": "Running",
        "podIP": f"10.244.1.{number}",
        "conditions": [{"type": "Ready", "status": "True" if ready else "False"}],
    }
    tree = {
        "metadata": meta,
        "spec": {"nodeName": "n1", "containers": [container]},
        "status": status,
    }
    return msgspec.convert(tree, Pod)


def slices_of(svc: Service, pods: list[Pod], existing: list[EndpointSlice]) -> list[Any]:
    observed = endpointslice.Observed(svc, tuple(pods), tuple(existing), {"n1": "z1"})
    return list(endpointslice.reconcile(observed))


def stored(actions: list[Any]) -> list[EndpointSlice]:
    return [
        msgspec.convert(
            act.tree | {"metadata": act.tree["metadata"] | {"name": f"web-{i}"}}, EndpointSlice
        )
        for i, act in enumerate(actions)
    ]


def test_slice_lists_the_address_port_and_conditions_of_each_pod() -> None:
    (create,) = slices_of(service(), [pod(1), pod(2, ready=False), pod(3, terminating=True)], [])
    assert create.tree["ports"] == [{"name": "http", "protocol": "TCP", "port": 8080}]
    assert create.tree["endpoints"][0] == {
        "addresses": ["10.244.1.1"],
        "conditions": {"ready": True, "serving": True, "terminating": False},
        "nodeName": "n1",
        "targetRef": {"kind": "Pod", "namespace": "ns", "name": "p1", "uid": "u1"},
        "zone": "z1",
    }
    states = [tuple(each["conditions"].values()) for each in create.tree["endpoints"]]
    assert states == [(True, True, False), (False, False, False), (False, True, True)]
    assert create.tree["metadata"]["labels"] == {
        "team": "a",
        "kubernetes.io/service-name": "web",
        "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
    }


def test_up_to_date_slices_are_not_written() -> None:
    for pods in ([], [pod(1)], [pod(1), pod(2, port=9)], [pod(i) for i in range(250)]):
        assert slices_of(service(), pods, stored(slices_of(service(), pods, []))) == []


def test_pods_with_other_ports_get_another_slice() -> None:
    result = slices_of(service(), [pod(1), pod(2, port=9)], [])
    assert [act.tree["ports"][0]["port"] for act in result] == [9, 8080]


def test_endpoint_change_updates_only_one_slice() -> None:
    all_pods = [pod(i) for i in range(250)]
    existing = stored(slices_of(service(), all_pods, []))
    assert [len(each.endpoints) for each in existing] == [100, 100, 50]
    (patch,) = slices_of(service(), [*all_pods[:-1], pod(249, ready=False)], existing)
    assert isinstance(patch, Patch)
    assert len(patch.tree["endpoints"]) < 101
    (patch,) = slices_of(service(), [*all_pods, pod(250)], existing)
    assert len(patch.tree["endpoints"]) == 51


def test_removing_the_last_pod_leaves_a_placeholder_slice() -> None:
    existing = stored(slices_of(service(), [pod(1)], []))
    assert slices_of(service(), [], existing) == [
        Patch(existing[0], {"ports": [], "endpoints": []})
    ]


def test_slice_is_reused_when_its_ports_change() -> None:
    existing = stored(slices_of(service(), [pod(1, port=7), pod(2, port=8)], []))
    patch, delete = slices_of(service(ports=[{"port": 9}]), [pod(1), pod(2)], existing)
    assert (patch.obj, delete) == (existing[0], Delete(existing[1]))
    assert ([each["port"] for each in patch.tree["ports"]], len(patch.tree["endpoints"])) == (
        [9],
        2,
    )


def test_publish_not_ready_addresses_marks_endpoints_ready() -> None:
    (create,) = slices_of(service(publishNotReadyAddresses=True), [pod(1, ready=False)], [])
    assert create.tree["endpoints"][0]["conditions"]["ready"] is True


def test_a_service_without_selector_is_left_alone() -> None:
    assert slices_of(service(selector={}), [pod(1)], []) == []


def test_endpoints_separate_ready_and_not_ready_addresses() -> None:
    pods = (pod(2), pod(1), pod(3, ready=False), pod(4, terminating=True))
    (create,) = endpoints.reconcile(endpoints.Observed(service(), None, pods))
    assert isinstance(create, Create)
    (subset,) = create.tree["subsets"]
    assert [each["ip"] for each in subset["addresses"]] == ["10.244.1.1", "10.244.1.2"]
    assert [each["ip"] for each in subset["notReadyAddresses"]] == ["10.244.1.3"]
    assert subset["ports"] == [{"name": "http", "port": 8080, "protocol": "TCP"}]
    existing = msgspec.convert(create.tree, Endpoints)
    assert list(endpoints.reconcile(endpoints.Observed(service(), existing, pods))) == []
    (delete,) = endpoints.reconcile(endpoints.Observed(None, existing, ()))
    assert isinstance(delete, Delete)


def test_endpoints_group_ports_by_their_addresses_but_accept_another_grouping() -> None:
    svc = service(ports=[{"name": "a", "port": 1}, {"name": "b", "port": 2, "targetPort": "web"}])
    pods = (pod(1, port=7), pod(2, port=8))
    (create,) = endpoints.reconcile(endpoints.Observed(svc, None, pods))
    both, first, second = create.tree["subsets"]
    summary = [(len(each["addresses"]), *each["ports"]) for each in (both, first, second)]
    assert [(count, port["port"]) for count, port in summary] == [(2, 1), (1, 7), (1, 8)]
    by_address = [each | {"ports": both["ports"] + each["ports"]} for each in (first, second)]
    existing = msgspec.convert(create.tree | {"subsets": by_address}, Endpoints)
    assert list(endpoints.reconcile(endpoints.Observed(svc, existing, pods))) == []


def test_each_subset_of_truncated_endpoints_keeps_its_share() -> None:
    pods = [pod(i, port=7 if i < 1200 else 8, ready=i < 1600) for i in range(1610)]
    (create,) = endpoints.reconcile(endpoints.Observed(service(), None, tuple(pods)))
    subsets = msgspec.convert(create.tree, Endpoints).subsets
    sizes = [(len(each.addresses), len(each.not_ready_addresses)) for each in subsets]
    assert sizes == [(750, 0), (250, 0)]
    assert create.tree["metadata"]["annotations"] == {endpoints.OVER_CAPACITY: "truncated"}


def pod_changed_at(number: int, changed_at: str, *, ready: bool = True) -> Pod:
    """A pod whose Ready condition last changed at `changed_at`."""
    (condition,) = pod(number, ready=ready).status.conditions
    changed = replace(condition, last_transition_time=datetime.fromisoformat(changed_at))
    new_pod = pod(number, ready=ready)
    return replace(new_pod, status=replace(new_pod.status, conditions=(changed,)))


def test_last_change_trigger_time_is_the_earliest_pod_transition() -> None:
    old = pod_changed_at(1, "2026-01-01T01:00:00Z")
    existing = stored(slices_of(service(), [old], []))
    key = LAST_CHANGE_TRIGGER_TIME
    assert existing[0].metadata.annotations == {key: "2026-01-01T01:00:00Z"}
    new = [
        pod_changed_at(2, "2026-01-01T07:00:00Z"),
        pod_changed_at(3, "2026-01-01T05:00:00Z", ready=False),
    ]
    (change,) = slices_of(service(), [old, *new], existing)
    assert change.tree["metadata"]["annotations"] == {key: "2026-01-01T05:00:00Z"}
    terminating = replace(old, metadata=pod(1, terminating=True).metadata)
    (change,) = slices_of(service(), [terminating], existing)
    assert change.tree["metadata"]["annotations"] == {key: None}


def test_endpoints_have_the_time_of_the_change_that_triggered_them() -> None:
    created = datetime.fromisoformat("2026-01-01T02:00:00Z")
    svc = replace(service(), metadata=replace(service().metadata, creation_timestamp=created))
    old = pod_changed_at(1, "2026-01-01T01:00:00Z")
    new = pod_changed_at(2, "2026-01-01T03:00:00Z")
    (create,) = endpoints.reconcile(endpoints.Observed(svc, None, (old,)))
    existing = msgspec.convert(create.tree, Endpoints)
    assert existing.metadata.annotations == {LAST_CHANGE_TRIGGER_TIME: "2026-01-01T02:00:00Z"}
    for pods, since in (((old, new), "2026-01-01T03:00:00Z"), ((), None)):
        (patch,) = endpoints.reconcile(endpoints.Observed(svc, existing, pods))
        assert patch.tree["metadata"] == {"annotations": {LAST_CHANGE_TRIGGER_TIME: since}}


def test_headless_service_lists_no_pod_that_lacks_all_of_its_named_ports() -> None:
    missing = service(clusterIP="None", ports=[{"port": 80, "targetPort": "missing"}])
    for svc, count in ((missing, 0), (service(clusterIP="None", ports=[]), 1)):
        (create,) = endpoints.reconcile(endpoints.Observed(svc, None, (pod(1),)))
        assert len(create.tree["subsets"]) == count


def test_service_that_a_finalizer_holds_follows_its_pods_but_gets_no_new_slice() -> None:
    svc = service()
    existing = stored(slices_of(svc, [pod(1)], []))
    deleted = replace(svc, metadata=replace(svc.metadata, deletion_timestamp=datetime.now(UTC)))
    (patch,) = slices_of(deleted, [pod(2)], existing)
    assert [each["addresses"] for each in patch.tree["endpoints"]] == [["10.244.1.2"]]
    assert slices_of(deleted, [pod(2)], []) == []
    (create,) = endpoints.reconcile(endpoints.Observed(deleted, None, (pod(2),)))
    assert create.tree["subsets"][0]["addresses"][0]["ip"] == "10.244.1.2"


def test_pods_of_a_deleted_node_are_listed_only_with_publish_not_ready_addresses() -> None:
    for publishes in (False, True):
        svc = service(publishNotReadyAddresses=publishes)
        (create,) = endpointslice.reconcile(
            endpointslice.Observed(svc, (pod(1),), (), {}, {}, {"n1"})
        )
        assert len(create.tree["endpoints"]) == publishes


def test_slice_of_an_earlier_service_is_replaced() -> None:
    earlier = replace(service(), metadata=replace(service().metadata, uid="earlier"))
    existing = stored(slices_of(earlier, [pod(1)], []))
    create, delete = slices_of(service(), [pod(1)], existing)
    assert create.tree["metadata"]["ownerReferences"][0]["uid"] == "svc"
    assert delete == Delete(existing[0])
    meta = replace(service().metadata, deletion_timestamp=datetime.now(UTC), finalizers=("orphan",))
    assert slices_of(replace(service(), metadata=meta), [pod(1)], existing) == []

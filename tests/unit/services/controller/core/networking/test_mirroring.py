"""Mirroring of user-managed Endpoints to EndpointSlices."""

from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Endpoints, Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.machinery import well_known
from pybernetes.services.controller.core.actions import Action, Create, Delete, Patch, RecordEvent
from pybernetes.services.controller.core.networking import endpoints, mirroring
from pybernetes.services.controller.core.networking.mirroring import Observed, reconcile


def service(**spec: Any) -> Service:
    return msgspec.convert({"metadata": {"name": "db"}, "spec": spec}, Service)


def user_endpoints(*subsets: dict[str, Any], **meta: Any) -> Endpoints:
    metadata = {"name": "db", "namespace": "ns", "uid": "e", "labels": {"team": "a"}, **meta}
    return msgspec.convert({"metadata": metadata, "subsets": subsets}, Endpoints)


def subset(port: int, *ips: str, waiting: tuple[str, ...] = ()) -> dict[str, Any]:
    return {
        "addresses": [{"ip": ip} for ip in ips],
        "notReadyAddresses": [{"ip": ip} for ip in waiting],
        "ports": [{"port": port, "protocol": "TCP"}],
    }


def stored(actions: list[Action]) -> tuple[EndpointSlice, ...]:
    created = [action.tree for action in actions if isinstance(action, Create)]
    return tuple(
        msgspec.convert({**tree, "metadata": {**tree["metadata"], "name": f"s{n}"}}, EndpointSlice)
        for n, tree in enumerate(created)
    )


def mirror(source: Endpoints, *slices: EndpointSlice, of: Service | None = None) -> list[Action]:
    return list(reconcile(Observed(of or service(), source, slices)))


def test_a_slice_has_the_addresses_of_one_family_and_port() -> None:
    source = user_endpoints(
        subset(80, "10.0.0.1", "fd00::1", waiting=("10.0.0.2",)), subset(81, "10.0.0.1")
    )
    actions = mirror(source)
    contents = [
        (each.address_type, each.ports[0].port, [one.addresses[0] for one in each.endpoints])
        for each in stored(actions)
    ]
    assert contents == [
        ("IPv4", 80, ["10.0.0.1", "10.0.0.2"]),
        ("IPv6", 80, ["fd00::1"]),
        ("IPv4", 81, ["10.0.0.1"]),
    ]
    first = stored(actions)[0]
    assert [one.conditions.ready for one in first.endpoints] == [True, False]
    assert first.metadata.labels == {
        "team": "a",
        "kubernetes.io/service-name": "db",
        "endpointslice.kubernetes.io/managed-by": "endpointslicemirroring-controller.k8s.io",
    }
    assert mirror(source, *stored(actions)) == []


def test_change_patches_the_existing_slice() -> None:
    old = stored(mirror(user_endpoints(subset(80, "10.0.0.1"), subset(81, "10.0.0.1"))))
    patch, delete = mirror(user_endpoints(subset(80, "10.0.0.9"), labels={}), *old)
    assert isinstance(patch, Patch)
    assert patch.tree["endpoints"] == [{"addresses": ["10.0.0.9"], "conditions": {"ready": True}}]
    assert patch.tree["metadata"] == {"labels": {"team": None}}
    assert delete == Delete(old[1])


@pytest.mark.parametrize(
    ("meta", "spec"),
    [
        ({}, {"selector": {"app": "db"}}),
        ({"labels": {well_known.SKIP_MIRROR: "true"}}, {}),
        ({"annotations": {endpoints.LEADER: "{}"}}, {}),
    ],
)
def test_slice_is_deleted_when_mirroring_stops(meta: dict[str, Any], spec: dict[str, Any]) -> None:
    old = stored(mirror(user_endpoints(subset(80, "10.0.0.1"))))
    actions = mirror(user_endpoints(subset(80, "10.0.0.1"), **meta), *old, of=service(**spec))
    assert actions == [Delete(old[0])]


def test_endpoints_without_a_service_are_not_mirrored() -> None:
    assert list(reconcile(Observed(None, user_endpoints(subset(80, "10.0.0.1")), ()))) == []


@pytest.mark.core
def test_addresses_beyond_1000_are_skipped_with_an_event() -> None:
    ips = [f"10.0.{number // 250}.{number % 250 + 1}" for number in range(1_002)]
    event, create = mirror(user_endpoints(subset(80, *ips)))
    assert isinstance(event, RecordEvent)
    assert event.message.endswith("2 addresses were skipped")
    assert isinstance(create, Create)
    assert len(create.tree["endpoints"]) == mirroring.ADDRESSES_MAX


def test_user_created_endpoints_are_deleted_with_their_service() -> None:
    source = user_endpoints(subset(80, "10.0.0.1"))
    assert list(endpoints.reconcile(endpoints.Observed(None, source, ()))) == []
    left_over = endpoints.Observed(None, source, (), was_service_deleted=True)
    assert list(endpoints.reconcile(left_over)) == [Delete(source)]

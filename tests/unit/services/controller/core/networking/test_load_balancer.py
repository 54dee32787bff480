"""The load balancer reconciler, run against a model of the API server."""

from ipaddress import IPv4Network
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Service
from pybernetes.api.networking_v1 import IPAddress
from pybernetes.services.controller.core.actions import Action, Create, Delete, Patch, RecordEvent
from pybernetes.services.controller.core.networking.load_balancer import (
    FINALIZER,
    Observed,
    reconcile,
)

POOL = "192.0.2.0/30"
FIRST = "192.0.2.1"
SECOND = "192.0.2.2"


class World:
    def __init__(self, pool: str = POOL, taken: tuple[str, ...] = (), **spec: Any) -> None:
        self.pool = pool
        self.taken = taken
        self.spec = {"type": "LoadBalancer", **spec}
        self.ingress: list[dict[str, str]] = []
        self.metadata: dict[str, Any] = {"namespace": "shop", "name": "web"}
        self.reserved: dict[str, IPAddress] = {}
        self.warnings: list[str] = []

    def actions(self) -> list[Action]:
        tree = {
            "metadata": self.metadata,
            "spec": self.spec,
            "status": {"loadBalancer": {"ingress": self.ingress}},
        }
        observed = Observed(
            msgspec.convert(tree, Service),
            tuple(self.reserved.values()),
            IPv4Network(self.pool) if self.pool else None,
            lambda address: address in self.taken or address in self.reserved,
        )
        return list(reconcile(observed))

    def run(self, count: int | None = None) -> tuple[list[str], list[str]]:
        """Perform the first actions; return the load balancer status and the reserved addresses."""
        for action in self.actions()[:count]:
            match action:
                case Create(tree=tree):
                    self.reserved[tree["metadata"]["name"]] = msgspec.convert(tree, IPAddress)
                case Patch(tree=tree):
                    self.metadata |= tree.get("metadata", {})
                    if "status" in tree:
                        self.ingress = tree["status"]["loadBalancer"]["ingress"] or []
                case Delete(obj=obj):
                    del self.reserved[obj.metadata.name]
                case RecordEvent(message=message):
                    self.warnings.append(message)
        return [each.get("ip", "") for each in self.ingress], list(self.reserved)


def test_a_service_gets_a_free_address_and_keeps_it() -> None:
    world = World(taken=(FIRST,))
    assert world.run() == ([SECOND], [SECOND])
    world.taken = ()
    assert world.actions() == []


@pytest.mark.parametrize("count", range(4))
def test_load_balancer_ip_change_converges_after_a_crash_at_any_step(count: int) -> None:
    world = World(loadBalancerIP=FIRST)
    world.run()
    world.spec["loadBalancerIP"] = SECOND
    published, reserved = world.run(count)
    assert set(published) <= set(reserved)
    assert world.run() == ([SECOND], [SECOND])
    assert world.actions() == []


@pytest.mark.parametrize(
    ("requested", "warning"),
    [
        ("", "no address is free in the load balancer range 192.0.2.0/30"),
        (FIRST, "loadBalancerIP 192.0.2.1 is already in use"),
        ("192.0.2.3", "loadBalancerIP 192.0.2.3 is not in the load balancer range 192.0.2.0/30"),
        ("::1", "loadBalancerIP ::1 is not in the load balancer range 192.0.2.0/30"),
    ],
)
def test_a_service_without_an_address_gets_a_warning(requested: str, warning: str) -> None:
    world = World(taken=(FIRST, SECOND), loadBalancerIP=requested)
    assert (world.run(), world.warnings) == (([], []), [warning])


def test_service_with_another_load_balancer_class_is_ignored() -> None:
    assert World(loadBalancerClass="example.com/vip").actions() == []


@pytest.mark.parametrize("point", [{"ip": "203.0.113.7"}, {"hostname": "lb.example.com"}])
def test_only_the_ip_allocated_by_this_controller_is_released(
    point: dict[str, str],
) -> None:
    world = World()
    world.run()
    world.ingress = [point]
    world.run()
    assert (world.ingress, world.reserved, world.actions()) == ([point], {}, [])
    assert world.metadata["finalizers"] == []
    world.metadata["finalizers"] = [FINALIZER]
    assert world.actions() == []


def test_service_deletion_releases_its_ip_and_removes_the_finalizer() -> None:
    world = World()
    world.metadata["finalizers"] = ["example.com/other"]
    world.run()
    assert world.metadata["finalizers"] == ["example.com/other", FINALIZER]
    world.metadata["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    assert (world.run(), world.metadata["finalizers"]) == (([], []), ["example.com/other"])
    assert world.actions() == []


def test_deleted_ip_reservation_is_recreated() -> None:
    world = World()
    before = world.run()
    world.reserved.clear()
    assert world.run() == before


def test_load_balancer_ip_is_reallocated_when_the_pool_changes() -> None:
    world = World()
    world.run()
    world.pool = "198.51.100.9/32"
    assert world.run() == (["198.51.100.9"], ["198.51.100.9"])
    world.pool = ""
    assert (world.run(), world.warnings) == (([], []), [])


def test_an_ipv6_service_gets_a_warning_instead_of_an_address() -> None:
    world = World(ipFamilies=["IPv6"])
    assert world.run() == ([], [])
    assert "only IPv4 addresses" in world.warnings[0]

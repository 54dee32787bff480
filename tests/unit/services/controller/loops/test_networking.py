"""The controllers of endpoints, load balancers and ServiceCIDRs."""

import pytest

from pybernetes.api.core_v1 import Endpoints, Event, Node, Pod, Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.api.networking_v1 import IPAddress, ServiceCIDR
from pybernetes.machinery import well_known
from pybernetes.services.controller.core.networking import endpoints as endpoints_core
from tests.support.simulated_cluster.manifests import WEB, pod, ready

SPEC = {"ports": [{"port": 80}], "clusterIP": "10.96.0.9", "ipFamilies": ["IPv4"]}
BALANCED = SPEC | {"type": "LoadBalancer"}
SUBSETS = [{"addresses": [{"ip": "10.0.0.9"}], "ports": [{"port": 80}]}]


def endpoints(cluster):
    return [each for found in cluster.all(EndpointSlice) for each in found.endpoints]


def published(cluster):
    return [[x.ip for x in each.status.load_balancer.ingress] for each in cluster.all(Service)]


def test_endpoints_and_slices_follow_the_pods_of_a_service(start):
    cluster = start("endpointslice", "endpoints")
    cluster.put(Node, "a")
    cluster.put(Service, "web", spec=SPEC | {"selector": WEB})
    cluster.put(Service, "canary", spec=SPEC | {"selector": WEB | {"track": "canary"}})
    cluster.put(Service, "manual", spec=SPEC)
    for change, count in (
        (lambda: cluster.put(Pod, "web", **pod()), 1),
        (lambda: cluster.edit(Pod, "web", annotations={"note": "irrelevant"}), 1),
        (lambda: cluster.delete(Endpoints, "web"), 1),
        (lambda: cluster.delete(EndpointSlice, cluster.names(EndpointSlice)[-1]), 1),
        (lambda: cluster.edit(Pod, "web", status=ready(False)), 0),
        (lambda: cluster.edit(Pod, "web", status=ready()), 1),
        (lambda: cluster.edit(Pod, "web", labels=None), 0),
    ):
        change()
        assert sum(each.conditions.ready for each in endpoints(cluster)) == count
        assert sum(len(each.addresses) for each in cluster.get(Endpoints, "web").subsets) == count
    cluster.delete(Service, "web")
    assert cluster.names(Endpoints) == ["canary"]


def test_endpoints_follow_the_zone_of_their_node(start):
    cluster = start("endpointslice")
    automatic = {"service.kubernetes.io/topology-mode": "Auto"}
    cluster.put(Service, "web", annotations=automatic, spec=SPEC | {"selector": WEB})
    cluster.put(Pod, "web", **pod())
    for zone in ("east", "west"):
        status = ready(allocatable={"cpu": "1"})
        cluster.put(Node, "a", labels={well_known.ZONE: zone}, status=status)
        assert [each.zone for each in endpoints(cluster)] == [zone]


def test_only_removing_the_topology_annotation_is_reported(start):
    cluster = start("endpointslice")
    for name in "ab":
        status = ready(allocatable={"cpu": "1"})
        cluster.put(Node, name, labels={well_known.ZONE: name}, status=status)
        cluster.put(Pod, name, **pod())
    spec = SPEC | {"selector": WEB}
    cluster.put(Service, "field", spec=spec | {"trafficDistribution": "PreferSameZone"})
    cluster.put(Service, "mode", annotations={well_known.TOPOLOGY_MODE: "Auto"}, spec=spec)
    assert all(each.hints for each in endpoints(cluster))
    for name in ("field", "mode"):
        cluster.edit(Service, name, annotations=None, spec={"trafficDistribution": None})
    assert [(each.involved_object.name, each.reason) for each in cluster.all(Event)] == [
        ("mode", "TopologyAwareHintsEnabled"),
        ("mode", "TopologyAwareHintsDisabled"),
    ]


def test_endpoints_are_mirrored_only_while_their_service_has_no_selector(start):
    cluster = start("endpointslice-mirroring")
    cluster.put(EndpointSlice, "other", addressType="IPv4")
    cluster.put(Endpoints, "db", subsets=SUBSETS)
    for change, is_mirrored in (
        (lambda: cluster.put(Service, "db", spec=SPEC), True),
        (lambda: cluster.edit(Service, "db", labels=WEB), True),
        (lambda: cluster.delete(EndpointSlice, cluster.names(EndpointSlice)[0]), True),
        (lambda: cluster.edit(Service, "db", spec={"selector": WEB}), False),
        (lambda: cluster.edit(Service, "db", spec={"selector": None}), True),
        (lambda: cluster.delete(Endpoints, "db"), False),
    ):
        change()
        assert [each.addresses for each in endpoints(cluster)] == [("10.0.0.9",)] * is_mirrored


@pytest.mark.parametrize("version", ["", "1.31"])
def test_a_released_load_balancer_address_goes_to_a_waiting_service(start, version):
    cluster = start("service-lb", load_balancer_cidr="192.0.2.7/32", emulated_version=version)
    cluster.put(Service, "plain", spec=SPEC)
    for name in "ab":
        cluster.put(Service, name, spec=BALANCED)
    assert published(cluster) == [["192.0.2.7"], [], []]
    cluster.delete(Service, "a")
    assert published(cluster) == [["192.0.2.7"], []]
    cluster.edit(Service, "plain", spec={"type": "LoadBalancer"})
    cluster.edit(Service, "b", spec={"type": "ClusterIP"}, status={"loadBalancer": None})
    assert published(cluster) == [[], ["192.0.2.7"]]
    assert cluster.get(Service, "b").metadata.finalizers == ()


def test_a_service_is_left_to_a_controller_that_keeps_removing_its_address(start):
    cluster = start("service-lb", load_balancer_cidr="192.0.2.7/32")
    cluster.put(Service, "web", spec=BALANCED)
    for _ in range(3):
        assert published(cluster) == [["192.0.2.7"]]
        cluster.edit(Service, "web", status={"loadBalancer": {"ingress": None}})
    assert (published(cluster), cluster.names(IPAddress)) == ([[]], [])
    cluster.edit(Service, "web", spec={"sessionAffinity": "ClientIP"})
    assert published(cluster) == [["192.0.2.7"]]


@pytest.mark.parametrize("is_covered", [False, True])
def test_a_service_cidr_stays_while_only_it_covers_an_address(start, is_covered):
    cluster = start("service-cidr")
    cluster.put(ServiceCIDR, "old", spec={"cidrs": ["10.96.0.0/24"]})
    cluster.put(IPAddress, "10.96.0.9")
    cluster.wait()
    cluster.delete(ServiceCIDR, "old")
    cluster.wait(60)
    assert cluster.get(ServiceCIDR, "old").status.conditions[0].reason == "Terminating"
    if is_covered:
        cluster.put(ServiceCIDR, "new", spec={"cidrs": ["10.96.0.0/16"]})
    else:
        cluster.delete(IPAddress, "10.96.0.9")
    assert "old" not in cluster.names(ServiceCIDR)


def test_endpoints_are_truncated_while_a_service_has_too_many(start, monkeypatch):
    monkeypatch.setattr(endpoints_core, "ADDRESSES_MAX", 1)
    cluster = start("endpoints")
    for name in "ab":
        cluster.put(Pod, name, **pod())
    cluster.edit(Pod, "a", status=ready(False, podIP="10.0.0.2"))
    cluster.wait()
    cluster.put(Service, "web", spec=SPEC | {"selector": WEB})
    found = cluster.get(Endpoints, "web")
    assert (len(found.subsets[0].addresses), found.subsets[0].not_ready_addresses) == (1, ())
    assert found.metadata.annotations[endpoints_core.OVER_CAPACITY] == "truncated"
    cluster.delete(Pod, "a", gracePeriodSeconds=0)
    assert endpoints_core.OVER_CAPACITY not in cluster.get(Endpoints, "web").metadata.annotations


def test_a_headless_service_passes_on_its_labels_and_resolves_named_ports(start):
    cluster = start("endpointslice", "endpoints")
    cluster.put(Node, "a")
    ports = [{"name": "metrics", "containerPort": 9}, {"name": "http", "containerPort": 8080}]
    cluster.put(Pod, "web", **pod(containers=[{"name": "side"}, {"name": "main", "ports": ports}]))
    named = [{"name": name, "port": 80, "targetPort": name} for name in ("http", "missing")]
    cluster.put(Service, "web", spec=SPEC | {"selector": WEB, "clusterIP": "None", "ports": named})
    assert [each.port for each in cluster.all(EndpointSlice)[0].ports] == [8080]
    cluster.edit(Service, "web", labels={"team": "a"})
    for each in (*cluster.all(EndpointSlice), *cluster.all(Endpoints)):
        assert each.metadata.labels.keys() >= {"team", well_known.HEADLESS}

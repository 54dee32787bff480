import random
from typing import Any

import orjson
import pytest

from pybernetes.machinery.api_versions import rank
from pybernetes.machinery.errors import Invalid
from pybernetes.schema import scheme
from pybernetes.services.apiserver.core.allocators import (
    ClusterIps,
    NodePorts,
    RangeFullError,
    address_problem,
    static_band,
)
from pybernetes.services.apiserver.core.discovery import Discovery
from pybernetes.services.apiserver.core.writing import convert, scale


def test_versions_are_sorted_by_stability_then_number() -> None:
    versions = ["v1", "v1beta1", "v2", "v1alpha1", "v10", "foo10", "foo1", "v2beta2"]
    assert sorted(versions, key=rank) == [
        "v10",
        "v2",
        "v1",
        "v2beta2",
        "v1beta1",
        "v1alpha1",
        "foo1",
        "foo10",
    ]


def test_aggregated_and_legacy_discovery_list_the_same_resources() -> None:
    discovery = Discovery(scheme.load().resources())
    aggregated = {
        (group["metadata"]["name"], version["version"], resource["resource"])
        for group in orjson.loads(orjson.dumps(discovery.aggregated()))["items"]
        for version in group["versions"]
        for resource in version["resources"]
    }
    resource_names = set()
    for group in discovery.group_list()["groups"]:
        for version in group["versions"]:
            document = discovery.resource_list(group["name"], version["version"])
            assert document is not None
            resource_names |= {
                (group["name"], version["version"], resource["name"])
                for resource in document["resources"]
                if "/" not in resource["name"]
            }
    assert aggregated == resource_names
    assert ("apps", "v1", "deployments") in resource_names


def test_autoscaling_prefers_v2_and_scale_has_its_own_api_group() -> None:
    discovery = Discovery(scheme.load().resources())
    group = discovery.group("autoscaling")
    assert group is not None
    assert group["preferredVersion"]["version"] == "v2"
    apps = discovery.resource_list("apps", "v1")
    assert apps is not None
    (scale_entry,) = (one for one in apps["resources"] if one["name"] == "deployments/scale")
    assert (scale_entry["group"], scale_entry["version"], scale_entry["kind"]) == (
        "autoscaling",
        "v1",
        "Scale",
    )
    assert discovery.group("nothing") is None
    assert discovery.resource_list("apps", "v9") is None


def test_event_round_trips_between_core_and_events_v1() -> None:
    stored: dict[str, Any] = {
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {"name": "e"},
        "involvedObject": {"kind": "Pod"},
        "source": {"component": "kubelet"},
        "message": "Pulled",
        "count": 2,
        "reportingComponent": "kubelet",
    }
    converted = convert.from_storage(stored, convert.NEW_EVENTS)
    assert converted["apiVersion"] == "events.k8s.io/v1"
    assert converted["regarding"] == {"kind": "Pod"}
    assert converted["note"] == "Pulled"
    assert converted["deprecatedCount"] == 2
    assert convert.to_storage(converted, convert.NEW_EVENTS) == stored
    assert convert.storage_of(convert.NEW_EVENTS) == convert.EVENTS


def test_hpa_round_trips_through_autoscaling_v1() -> None:
    cpu = {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 60}}
    memory = {"name": "memory", "target": {"type": "AverageValue", "averageValue": "1Gi"}}
    stored: dict[str, Any] = {
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "web"},
        "spec": {
            "maxReplicas": 5,
            "metrics": [
                {"type": "Resource", "resource": memory},
                {"type": "Resource", "resource": cpu},
            ],
        },
        "status": {"currentReplicas": 2, "desiredReplicas": 2},
    }
    converted = convert.from_storage(stored, convert.OLD_AUTOSCALERS)
    assert converted["spec"] == {"maxReplicas": 5, "targetCPUUtilizationPercentage": 60}
    assert convert.to_storage(converted, convert.OLD_AUTOSCALERS) == stored


def test_scale_subresource_reads_and_updates_replicas() -> None:
    resource_type = scheme.load().by_plural("apps", "v1", "deployments")
    assert resource_type is not None
    obj = {
        "metadata": {"name": "web", "namespace": "default", "uid": "u", "resourceVersion": "5"},
        "spec": {"replicas": 2, "selector": {"matchLabels": {"app": "web"}}},
        "status": {"replicas": 1},
    }
    view = scale.view(obj, resource_type)
    assert view["spec"] == {"replicas": 2}
    assert view["status"] == {"replicas": 1, "selector": "app=web"}
    view["spec"]["replicas"] = 9
    view["metadata"]["resourceVersion"] = "4"
    scaled = scale.apply(obj, view, resource_type)
    assert scaled["spec"]["replicas"] == 9
    assert scaled["metadata"]["resourceVersion"] == "4"
    assert obj["spec"]["replicas"] == 2
    with pytest.raises(Invalid, match="must be greater than or equal to 0"):
        scale.apply(obj, {"spec": {"replicas": -1}}, resource_type)


def test_static_band_is_one_sixteenth_of_the_range_with_min_and_max() -> None:
    assert static_band(16, 16, 256, 16) == 0
    assert static_band(254, 16, 256, 16) == 16
    assert static_band(65534, 16, 256, 16) == 256
    assert static_band(2768, 16, 128, 32) == 86


def test_cluster_ips_are_allocated_from_the_dynamic_band_first() -> None:
    ips = ClusterIps("10.96.0.0/24")
    rng = random.Random(1)
    used: set[str] = set()
    for _ in range(254):
        used.add(ips.allocate(used, rng))
        if len(used) == 254 - 16:
            assert not used & {f"10.96.0.{n}" for n in range(1, 17)}
    assert used == {f"10.96.0.{n}" for n in range(1, 255)}
    with pytest.raises(RangeFullError):
        ips.allocate(used, rng)


def test_requested_cluster_ip_must_be_free_and_in_range() -> None:
    ranges = [ClusterIps("10.96.0.0/24"), ClusterIps("10.96.0.0/23")]
    assert address_problem("10.96.0.10", ranges, set()) == ""
    assert address_problem("10.96.0.255", ranges, set()) == ""  # only the first's broadcast address
    assert "already allocated" in address_problem("10.96.0.10", ranges, {"10.96.0.10"})
    for address in ("10.97.0.10", "10.96.0.0", "10.96.1.255", "x"):
        assert "does not match the current range" in address_problem(address, ranges, set())


def test_the_static_band_is_a_sixteenth_of_the_whole_cidr() -> None:
    ips = ClusterIps("10.96.0.0/23")
    rng = random.Random(1)
    used = set()
    for _ in range(510 - 32):
        used.add(ips.allocate(used, rng))
    assert not used & {f"10.96.0.{n}" for n in range(1, 33)}


def test_node_ports_stay_in_their_range() -> None:
    ports = NodePorts(30000, 30019)
    used: set[int] = set()
    rng = random.Random(1)
    while len(used) < 20:
        used.add(ports.allocate(used, rng))
    assert used == set(range(30000, 30020))
    with pytest.raises(RangeFullError):
        ports.allocate(used, rng)
    assert ports.problem(80, set()) == (
        "provided port is not in the valid range. The range of valid ports is 30000-30019"
    )
    assert ports.problem(30001, {30001}) == "provided port is already allocated"

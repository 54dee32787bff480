"""Node status and registration."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.component.config import ConfigError, parse
from pybernetes.machinery.resource import Json
from pybernetes.rules.host_ports import Claim, decode, encode
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.node import registration, report
from pybernetes.services.nodeagent.core.node.conditions import Health, conditions, events
from pybernetes.services.nodeagent.core.node.host_ports import claims
from pybernetes.services.nodeagent.core.node.registration import CloudNode, Registration
from pybernetes.services.nodeagent.core.node.report import Machine
from pybernetes.services.nodeagent.core.node.settings import Settings
from pybernetes.services.nodeagent.core.pods.observed import Handler, Image

NOW = datetime(2026, 1, 1, tzinfo=UTC)
NO_RESERVATIONS = Settings(eviction_hard={})
"""Settings without reservations or eviction thresholds."""


def machine(**values: Any) -> Machine:
    defaults = {
        "cpus": 2,
        "memory_kib": 8 << 20,
        "disk_bytes": 100 << 10,
        "kernel": "6",
        "os_image": "Linux",
        "machine_id": "m",
        "system_uuid": "s",
        "boot_id": "b",
        "architecture": "x86_64",
    }
    return Machine(**defaults | values)


def status_of(
    host: Machine, node: Node | None = None, settings: Settings = NO_RESERVATIONS
) -> Json:
    resources = report.with_extended(report.capacity_of(host, settings), node or Node())
    status = report.status(
        host, resources, node_name="n", node_ip="10.0.0.1", port=10250, runtime_version="fake://1"
    )
    return status | {"runtimeHandlers": report.handlers_of([Handler(), Handler("runc")])}


def conditions_of(host: Machine, node: Node | None = None, now: datetime = NOW) -> list[Json]:
    return conditions(report.health_of(()), node or Node(), now)


def reported(host: Machine) -> Node:
    return msgspec.convert({"status": status_of(host) | {"conditions": conditions_of(host)}}, Node)


def test_status_reports_capacity_addresses_and_node_info() -> None:
    host = machine(swap_kib=1024, huge_pages={2048: 3, 1 << 20: 0})
    status = status_of(host)
    assert status["capacity"] == status["allocatable"]
    assert status["capacity"] == {
        "cpu": "2",
        "memory": "8388608Ki",
        "ephemeral-storage": "100Ki",
        "pods": "110",
        "hugepages-2Mi": "6144Ki",
        "hugepages-1Gi": "0Ki",
    }
    assert status["addresses"] == [
        {"type": "InternalIP", "address": "10.0.0.1"},
        {"type": "Hostname", "address": "n"},
    ]
    assert status["daemonEndpoints"] == {"kubeletEndpoint": {"Port": 10250}}
    assert status["nodeInfo"]["architecture"] == "amd64"
    assert status["nodeInfo"]["swap"] == {"capacity": 1 << 20}


def test_allocatable_excludes_reservations_and_eviction_thresholds() -> None:
    settings = Settings(
        max_pods=7,
        kube_reserved={"cpu": "100m", "memory": "1Gi"},
        system_reserved={"cpu": "400m", "pid": "1000"},
        eviction_hard={"memory.available": "1Gi", "nodefs.available": "10%"},
    )
    status = status_of(machine(), settings=settings)
    assert status["capacity"]["memory"] == "8388608Ki"
    assert status["allocatable"] == {
        "cpu": "1500m",
        "memory": "6Gi",
        "ephemeral-storage": "90Ki",
        "pods": "7",
    }


def test_pressure_conditions_are_reported() -> None:
    health = report.health_of({"MemoryPressure", "PIDPressure"})
    assert {each["type"]: each["status"] for each in conditions(health, Node(), NOW)} == {
        "MemoryPressure": "True",
        "DiskPressure": "False",
        "PIDPressure": "True",
        "Ready": "True",
    }


def test_not_ready_condition_lists_the_faults() -> None:
    one = ("container runtime is down",)
    two = ("container runtime is down", "node is shutting down")
    for faults, message in ((one, one[0]), (two, f"[{two[0]}, {two[1]}]")):
        ready = conditions(Health(faults=faults), Node(), NOW)[-1]
        assert (ready["status"], ready["reason"]) == ("False", "KubeletNotReady")
        assert ready["message"] == message


def test_condition_transitions_produce_events() -> None:
    host = machine()
    assert list(events(Node(), conditions_of(host))) == [
        "NodeHasSufficientMemory",
        "NodeHasNoDiskPressure",
        "NodeHasSufficientPID",
    ]
    node = reported(host)
    assert list(events(node, conditions_of(host, node))) == []
    worse = conditions(Health(memory_pressure=True, faults=("x",)), node, NOW)
    assert list(events(node, worse)) == ["NodeHasInsufficientMemory", "NodeNotReady"]
    was_down = reported(host).status.conditions[-1]
    status = msgspec.structs.replace(
        node.status, conditions=(msgspec.structs.replace(was_down, status="Unknown"),)
    )
    assert "NodeReady" in events(msgspec.structs.replace(node, status=status), conditions_of(host))


def test_unchanged_status_is_reported_only_once_a_minute() -> None:
    node = reported(machine())
    host = machine()
    again = status_of(host, node), conditions_of(host, node)
    assert not report.needs_report(node, *again, NOW, NOW + timedelta(seconds=59))
    assert report.needs_report(node, *again, NOW, NOW + timedelta(seconds=60))
    assert report.needs_report(node, *again, None, NOW)
    images = again[0] | {"images": [{"names": ["web:1"], "sizeBytes": 1}]}
    assert report.needs_report(node, images, again[1], NOW, NOW)


def test_unknown_conditions_trigger_an_immediate_report() -> None:
    tree = msgspec.to_builtins(reported(machine()))
    for each in tree["status"]["conditions"]:
        each["status"] = "Unknown"
    node = msgspec.convert(tree, Node)
    later = NOW + timedelta(seconds=1)
    again = conditions_of(machine(), node, later)
    assert report.needs_report(node, status_of(machine()), again, NOW, later)
    assert {each["lastTransitionTime"] for each in again} == {"2026-01-01T00:00:01Z"}


def test_extended_resources_are_allocatable_until_they_are_removed() -> None:
    host = machine()
    tree = msgspec.to_builtins(reported(machine()))
    tree["status"]["capacity"]["example.com/dongle"] = "4"
    node = msgspec.convert(tree, Node)
    desired = status_of(host, node)
    assert desired["allocatable"]["example.com/dongle"] == "4"
    assert report.needs_report(node, desired, conditions_of(host, node), NOW, NOW)
    tree["status"]["allocatable"]["example.com/dongle"] = "4"
    assert not report.needs_report(
        msgspec.convert(tree, Node), desired, conditions_of(host, node), NOW, NOW
    )
    del tree["status"]["capacity"]["example.com/dongle"]
    node = msgspec.convert(tree, Node)
    patch = report.patch(node, status_of(host, node), conditions_of(host, node))
    assert patch["status"]["allocatable"]["example.com/dongle"] is None


def test_the_largest_images_are_listed_by_digest_and_tag() -> None:
    names = ("web:1", "web:2", "web:3", "web:4", "web:5", "web@sha256:a")
    images = [Image("a", ("small:1",), 1), Image("b", names, 3), Image("c", (), 2)]
    assert report.images_of(images, 2) == [
        {"names": ["web@sha256:a", "web:1", "web:2", "web:3", "web:4"], "sizeBytes": 3},
        {"names": [], "sizeBytes": 2},
    ]
    assert len(report.images_of(images, -1)) == 3


def new_registration(**overrides: Any) -> Registration:
    defaults = {
        "name": "n",
        "architecture": "aarch64",
        "pod_cidr": "10.244.1.0/24",
        "annotations": {"a": "b"},
        "labels": {"disk": "ssd", "topology.kubernetes.io/zone": "z1"},
    }
    return Registration(**defaults | overrides)


def test_registration_sets_labels_and_taints_and_repairs_default_labels() -> None:
    taint = {"key": "gpu", "effect": "NoSchedule"}
    tree = new_registration(taints=(taint,), provider_id="x://1").tree()
    assert tree["metadata"]["labels"]["disk"] == "ssd"
    assert tree["metadata"]["labels"]["kubernetes.io/arch"] == "arm64"
    assert tree["spec"] == {
        "podCIDR": "10.244.1.0/24",
        "podCIDRs": ["10.244.1.0/24"],
        "providerID": "x://1",
        "taints": [taint],
    }
    assert new_registration().repair_patch(msgspec.convert(tree, Node), {"b": None}) == {}
    changed = {"disk": "hdd", "kubernetes.io/arch": "arm64", "kubernetes.io/os": "plan9"}
    node = msgspec.convert({"metadata": {"labels": changed}}, Node)
    patch = new_registration().repair_patch(node, {"c": "d"})["metadata"]
    assert patch["annotations"] == {"a": "b", "c": "d"}
    assert patch["labels"].keys() == {
        "beta.kubernetes.io/arch",
        "beta.kubernetes.io/os",
        "kubernetes.io/hostname",
        "kubernetes.io/os",
        "topology.kubernetes.io/zone",
    }


def test_taints_are_parsed_in_kubectl_syntax() -> None:
    assert registration.taints(["a=b:NoExecute", "c:NoSchedule"]) == (
        {"key": "a", "value": "b", "effect": "NoExecute"},
        {"key": "c", "effect": "NoSchedule"},
    )


@pytest.mark.parametrize(
    ("flag", "message"),
    [
        ("--node-labels=node-role.kubernetes.io/control-plane=", "must begin with one of"),
        ("--node-labels=node-restriction.kubernetes.io/x=y", "must begin with one of"),
        ("--node-ip=host", "--node-ip: Invalid value: 'host'"),
        ("--heartbeat-s=0", "--heartbeat-s: Invalid value: 0.0: must be at least 0.01"),
        ("--node-labels=a=b c", "--node-labels: Invalid value: 'a=b c'"),
        ("--register-with-taints=a=b", "the effect must be one of"),
        ("--register-with-taints=a:NoSchedule,a=b:NoSchedule", "duplicate taint key and effect"),
    ],
)
def test_invalid_node_flags_are_rejected(flag: str, message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        parse(Config, "pybernetes-nodeagent", [flag], {})


def test_host_ports_are_forwarded_only_for_pods_with_their_own_ip() -> None:
    ports = [{"containerPort": 80, "hostPort": 8080}, {"containerPort": 53, "protocol": "UDP"}]
    same_port = {"containerPort": 81, "hostPort": 81, "hostIP": "127.0.0.1", "protocol": "UDP"}

    def pod(uid: str, phase: str = "Running", **spec: Any) -> Pod:
        containers = [{"name": "web", "ports": ports}, {"name": "own", "ports": [same_port]}]
        tree = {
            "metadata": {"name": uid, "namespace": "shop", "uid": uid},
            "spec": {"containers": containers} | spec,
            "status": {"phase": phase},
        }
        return msgspec.convert(tree, Pod)

    pods = [pod("a"), pod("b", hostNetwork=True), pod("c", "Succeeded"), pod("d")]
    addresses = {"a": "10.244.1.2", "b": "10.244.1.3", "c": "10.244.1.4"}
    forwarded = list(claims(pods, addresses, shares_network=False))
    assert forwarded == [
        Claim(pod="shop/a", uid="a", port=8080, to="10.244.1.2:80"),
        Claim("shop/a", "a", 81, "10.244.1.2:81", "127.0.0.1", "UDP"),
    ]
    assert decode(encode(forwarded)) == tuple(sorted(forwarded, key=lambda each: each.port))
    assert decode("written by hand") == ()
    assert list(claims(pods, addresses, shares_network=True)) == forwarded[:1]


def test_cloud_provider_annotations_follow_the_flag() -> None:
    cloud = CloudNode(node_ip="10.244.1.1", machine_ip="", port=10250)
    node = msgspec.convert(new_registration(cloud=cloud).tree(), Node)
    assert new_registration(cloud=cloud).repair_patch(node, {}) == {}
    assert new_registration(provider_id="x://1").repair_patch(node, {}) == {
        "metadata": {"annotations": {"pybernetes.io/node-ip": None, "pybernetes.io/agent": None}},
        "spec": {"providerID": "x://1"},
    }


@pytest.mark.parametrize("flag", ["cloud-provider", "vxlan"])
def test_unsupported_mode_is_rejected(flag: str) -> None:
    with pytest.raises(ValueError, match=f'--{flag}: Unsupported value: "aws"'):
        Config(**{flag.replace("-", "_"): "aws"})

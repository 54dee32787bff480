"""Node status and registration."""

from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.component.config import ConfigError, parse
from pybernetes.machinery.host_ports import Claim, decode, encode
from pybernetes.machinery.resource import Json
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.node import registration, report
from pybernetes.services.nodeagent.core.node.conditions import Health, conditions, events
from pybernetes.services.nodeagent.core.node.host_ports import claims
from pybernetes.services.nodeagent.core.node.registration import CloudNode, Registration
from pybernetes.services.nodeagent.core.node.report import Machine
from pybernetes.services.nodeagent.core.node.settings import Settings
from pybernetes.services.nodeagent.core.pods.observed import Handler, Image

NOW = datetime(2026, 1, 1, tzinfo=UTC)
ALL = Settings(eviction_hard={})
"""Settings without reservations or eviction thresholds."""


def machine(**values: Any) -> Machine:
    usual = {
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
    return Machine(**usual | values)


def said(it: Machine, node: Node | None = None, settings: Settings = ALL) -> Json:
    room = report.with_extended(report.capacity_of(it, settings), node or Node())
    status = report.status(
        it, room, node_name="n", node_ip="10.0.0.1", port=10250, runtime_version="fake://1"
    )
    return status | {"runtimeHandlers": report.handlers_of([Handler(), Handler("runc")])}


def judged(it: Machine, node: Node | None = None, now: datetime = NOW) -> list[Json]:
    return conditions(report.health_of(()), node or Node(), now)


def reported(it: Machine) -> Node:
    return msgspec.convert({"status": said(it) | {"conditions": judged(it)}}, Node)


def test_a_node_says_what_it_has() -> None:
    it = machine(swap_kib=1024, huge_pages={2048: 3, 1 << 20: 0})
    status = said(it)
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


def test_what_is_reserved_or_has_to_stay_free_is_not_for_pods() -> None:
    settings = Settings(
        max_pods=7,
        kube_reserved={"cpu": "100m", "memory": "1Gi"},
        system_reserved={"cpu": "400m", "pid": "1000"},
        eviction_hard={"memory.available": "1Gi", "nodefs.available": "10%"},
    )
    status = said(machine(), settings=settings)
    assert status["capacity"]["memory"] == "8388608Ki"
    assert status["allocatable"] == {
        "cpu": "1500m",
        "memory": "6Gi",
        "ephemeral-storage": "90Ki",
        "pods": "7",
    }


def test_pressure_is_told() -> None:
    under = report.health_of({"MemoryPressure", "PIDPressure"})
    assert {each["type"]: each["status"] for each in conditions(under, Node(), NOW)} == {
        "MemoryPressure": "True",
        "DiskPressure": "False",
        "PIDPressure": "True",
        "Ready": "True",
    }


def test_a_node_that_cannot_run_pods_says_why() -> None:
    one, two = (
        ("container runtime is down",),
        ("container runtime is down", "node is shutting down"),
    )
    for faults, message in ((one, one[0]), (two, f"[{two[0]}, {two[1]}]")):
        ready = conditions(Health(faults=faults), Node(), NOW)[-1]
        assert (ready["status"], ready["reason"]) == ("False", "KubeletNotReady")
        assert ready["message"] == message


def test_events_tell_what_has_turned() -> None:
    it = machine()
    assert list(events(Node(), judged(it))) == [
        "NodeHasSufficientMemory",
        "NodeHasNoDiskPressure",
        "NodeHasSufficientPID",
    ]
    node = reported(it)
    assert list(events(node, judged(it, node))) == []
    worse = conditions(Health(memory_pressure=True, faults=("x",)), node, NOW)
    assert list(events(node, worse)) == ["NodeHasInsufficientMemory", "NodeNotReady"]
    was_down = reported(it).status.conditions[-1]
    status = msgspec.structs.replace(
        node.status, conditions=(msgspec.structs.replace(was_down, status="Unknown"),)
    )
    assert "NodeReady" in events(msgspec.structs.replace(node, status=status), judged(it))


def test_an_unchanged_node_is_reported_once_a_minute_only() -> None:
    node, it = reported(machine()), machine()
    again = said(it, node), judged(it, node)
    assert not report.needs_report(node, *again, NOW, NOW + timedelta(seconds=59))
    assert report.needs_report(node, *again, NOW, NOW + timedelta(seconds=60))
    assert report.needs_report(node, *again, None, NOW)
    images = again[0] | {"images": [{"names": ["web:1"], "sizeBytes": 1}]}
    assert report.needs_report(node, images, again[1], NOW, NOW)


def test_a_node_that_somebody_called_unknown_speaks_up_at_once() -> None:
    tree = msgspec.to_builtins(reported(machine()))
    for each in tree["status"]["conditions"]:
        each["status"] = "Unknown"
    node = msgspec.convert(tree, Node)
    later = NOW + timedelta(seconds=1)
    again = judged(machine(), node, later)
    assert report.needs_report(node, said(machine()), again, NOW, later)
    assert {each["lastTransitionTime"] for each in again} == {"2026-01-01T00:00:01Z"}


def test_what_others_have_added_to_a_node_may_be_taken_until_it_is_gone() -> None:
    it, tree = machine(), msgspec.to_builtins(reported(machine()))
    tree["status"]["capacity"]["example.com/dongle"] = "4"
    node = msgspec.convert(tree, Node)
    wanted = said(it, node)
    assert wanted["allocatable"]["example.com/dongle"] == "4"
    assert report.needs_report(node, wanted, judged(it, node), NOW, NOW)
    tree["status"]["allocatable"]["example.com/dongle"] = "4"
    assert not report.needs_report(msgspec.convert(tree, Node), wanted, judged(it, node), NOW, NOW)
    del tree["status"]["capacity"]["example.com/dongle"]
    node = msgspec.convert(tree, Node)
    patch = report.patch(node, said(it, node), judged(it, node))
    assert patch["status"]["allocatable"]["example.com/dongle"] is None


def test_the_largest_images_are_listed_by_digest_and_tag() -> None:
    names = ("web:1", "web:2", "web:3", "web:4", "web:5", "web@sha256:a")
    images = [Image("a", ("small:1",), 1), Image("b", names, 3), Image("c", (), 2)]
    assert report.images_of(images, 2) == [
        {"names": ["web@sha256:a", "web:1", "web:2", "web:3", "web:4"], "sizeBytes": 3},
        {"names": [], "sizeBytes": 2},
    ]
    assert len(report.images_of(images, -1)) == 3


def joining(**given: Any) -> Registration:
    usual = {
        "name": "n",
        "architecture": "aarch64",
        "pod_cidr": "10.244.1.0/24",
        "annotations": {"a": "b"},
        "labels": {"disk": "ssd", "topology.kubernetes.io/zone": "z1"},
    }
    return Registration(**usual | given)


def test_labels_and_taints_count_when_a_node_joins_and_what_it_is_always() -> None:
    taint = {"key": "gpu", "effect": "NoSchedule"}
    tree = joining(taints=(taint,), provider_id="x://1").tree()
    assert tree["metadata"]["labels"]["disk"] == "ssd"
    assert tree["metadata"]["labels"]["kubernetes.io/arch"] == "arm64"
    assert tree["spec"] == {
        "podCIDR": "10.244.1.0/24",
        "podCIDRs": ["10.244.1.0/24"],
        "providerID": "x://1",
        "taints": [taint],
    }
    assert joining().repair_patch(msgspec.convert(tree, Node), {"b": None}) == {}
    changed = {"disk": "hdd", "kubernetes.io/arch": "arm64", "kubernetes.io/os": "plan9"}
    node = msgspec.convert({"metadata": {"labels": changed}}, Node)
    patch = joining().repair_patch(node, {"c": "d"})["metadata"]
    assert patch["annotations"] == {"a": "b", "c": "d"}
    assert patch["labels"].keys() == {
        "beta.kubernetes.io/arch",
        "beta.kubernetes.io/os",
        "kubernetes.io/hostname",
        "kubernetes.io/os",
        "topology.kubernetes.io/zone",
    }


def test_taints_are_written_as_kubectl_writes_them() -> None:
    assert registration.taints(["a=b:NoExecute", "c:NoSchedule"]) == (
        {"key": "a", "value": "b", "effect": "NoExecute"},
        {"key": "c", "effect": "NoSchedule"},
    )


@pytest.mark.parametrize(
    ("flag", "why"),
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
def test_what_a_node_may_not_call_itself_is_refused(flag: str, why: str) -> None:
    with pytest.raises(ConfigError, match=why):
        parse(Config, "pybernetes-nodeagent", [flag], {})


def test_host_ports_are_those_of_pods_with_addresses_of_their_own() -> None:
    ports = [{"containerPort": 80, "hostPort": 8080}, {"containerPort": 53, "protocol": "UDP"}]
    own = {"containerPort": 81, "hostPort": 81, "hostIP": "127.0.0.1", "protocol": "UDP"}

    def pod(uid: str, phase: str = "Running", **spec: Any) -> Pod:
        containers = [{"name": "web", "ports": ports}, {"name": "own", "ports": [own]}]
        tree = {
            "metadata": {"name": uid, "namespace": "shop", "uid": uid},
            "spec": {"containers": containers} | spec,
            "status": {"phase": phase},
        }
        return msgspec.convert(tree, Pod)

    pods = [pod("a"), pod("b", hostNetwork=True), pod("c", "Succeeded"), pod("d")]
    addresses = {"a": "10.244.1.2", "b": "10.244.1.3", "c": "10.244.1.4"}
    found = list(claims(pods, addresses, shares_network=False))
    assert found == [
        Claim(pod="shop/a", uid="a", port=8080, to="10.244.1.2:80"),
        Claim("shop/a", "a", 81, "10.244.1.2:81", "127.0.0.1", "UDP"),
    ]
    assert decode(encode(found)) == tuple(sorted(found, key=lambda each: each.port))
    assert decode("written by hand") == ()
    assert list(claims(pods, addresses, shares_network=True)) == found[:1]


def test_the_annotations_of_a_cloud_provider_follow_the_flag() -> None:
    cloud = CloudNode(node_ip="10.244.1.1", machine_ip="", port=10250)
    node = msgspec.convert(joining(cloud=cloud).tree(), Node)
    assert joining(cloud=cloud).repair_patch(node, {}) == {}
    assert joining(provider_id="x://1").repair_patch(node, {}) == {
        "metadata": {"annotations": {"pybernetes.io/node-ip": None, "pybernetes.io/agent": None}},
        "spec": {"providerID": "x://1"},
    }


@pytest.mark.parametrize("flag", ["cloud-provider", "vxlan"])
def test_an_unknown_mode_is_refused(flag: str) -> None:
    with pytest.raises(ValueError, match=f'--{flag}: Unsupported value: "aws"'):
        Config(**{flag.replace("-", "_"): "aws"})

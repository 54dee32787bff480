"""Responses of the kubelet API, computed from plain values."""

from datetime import UTC, datetime
from pathlib import Path

import msgspec
import pytest
from prometheus_client.parser import text_string_to_metric_families

from pybernetes.api.core_v1 import Pod
from pybernetes.formats import healthz
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.http.authorization import subresources
from pybernetes.services.nodeagent.core.http.cadvisor import (
    cadvisor_metrics,
    disk_metrics,
    groups_of,
)
from pybernetes.services.nodeagent.core.http.families import Family, text_of
from pybernetes.services.nodeagent.core.http.resource_metrics import resource_metrics
from pybernetes.services.nodeagent.core.http.volume_metrics import VolumeCapacity, volume_metrics
from pybernetes.services.nodeagent.core.node.settings import Settings, settings_of
from pybernetes.services.nodeagent.core.node.stats import Summary
from pybernetes.services.nodeagent.core.resources.files import DiskIo, Usage, total
from pybernetes.services.nodeagent.core.resources.psi import stalls_of
from pybernetes.services.nodeagent.core.resources.storage import Disk, DiskUsage, Storage
from pybernetes.services.nodeagent.core.resources.summary import (
    Container,
    Node,
    PodMeasurements,
    cpu_and_memory,
    node_stats,
    pod_stats,
)
from pybernetes.services.nodeagent.core.resources.traffic import Traffic, network_of, traffic_of
from pybernetes.services.nodeagent.http.configuration import configuration
from pybernetes.services.nodeagent.node.settings import with_file_settings
from tests.support.builders import pod_tree

AT = datetime(2026, 1, 2, tzinfo=UTC)
PSI_TEXT = "some avg10=1.50 avg60=0.00 avg300=0.00 total=7\n"
BOOTED = datetime(2026, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize(
    ("path", "needed"),
    [
        ("/pods", ("pods", "proxy")),
        ("/runningpods/", ("pods", "proxy")),
        ("/healthz", ("healthz", "proxy")),
        ("/healthz/syncloop", ("healthz", "proxy")),
        ("/configz", ("configz", "proxy")),
        ("/metrics", ("metrics",)),
        ("/metrics/cadvisor", ("metrics",)),
        ("/stats/summary", ("stats",)),
        ("/logs/dpkg.log", ("log",)),
        ("/checkpoint/a/b/c", ("checkpoint",)),
        ("/exec/a/b/c", ("proxy",)),
        ("/podsandmore", ("proxy",)),
        ("/", ("proxy",)),
    ],
)
def test_each_path_maps_to_its_rbac_subresources(path: str, needed: tuple[str, ...]) -> None:
    assert subresources(path) == needed


def test_healthz_withholds_reasons_except_for_a_single_check() -> None:
    checks = {"ping": "", "syncloop": "it is stuck"}
    failed = "[+]ping ok\n[-]syncloop failed: reason withheld\nhealthz check failed\n"
    assert healthz.format_checks("healthz", checks, (), verbose=False) == (500, failed)
    assert healthz.format_checks("healthz", checks, ("syncloop",), verbose=False) == (200, "ok")
    passed = "[+]ping ok\n[+]syncloop excluded: ok\n"
    passed += 'warn: some health checks cannot be excluded: no matches for "x"\n'
    excluded = ("syncloop", "x")
    assert healthz.format_checks("healthz", checks, excluded, verbose=True) == (
        200,
        f"{passed}healthz check passed\n",
    )
    assert healthz.format_check("it is stuck") == (500, "internal server error: it is stuck\n")


def usage_of(cpu_s: float, memory_bytes: int, **fields: int) -> Usage:
    return Usage(
        cpu_ns=round(cpu_s * 1e9),
        memory_bytes=memory_bytes,
        working_set_bytes=memory_bytes,
        **fields,
    )


def summary() -> Summary:
    containers = [{"name": name, "image": "x"} for name in ("a", "b")]
    web = pod_tree("web", uid="u", containers=containers, volumes=[{"name": "v", "emptyDir": {}}])
    web["status"] = {"startTime": "2026-01-01T11:00:00Z"}
    storage = Storage(DiskUsage(5, 1), DiskUsage(7, 1))
    head = "head\nhead\n"
    traffic = "eth1: 1 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0\neth0: 2 0 0 0 0 0 0 0 3 0 0 0 0 0 0 0\n"
    measures = PodMeasurements(
        containers=(
            Container(name="a", started_at=BOOTED, usage=usage_of(1.5, 10, pids=1), nanocores=2),
            Container(
                name="b",
                started_at=BOOTED,
                usage=usage_of(0.5, 20, memory_limit_bytes=50),
                nanocores=1,
                storage=storage,
            ),
        ),
        network=network_of(head + traffic, AT),
        stalls=stalls_of({"io": PSI_TEXT, "memory": ""}),
        volumes={"v": DiskUsage(100, 2)},
    )
    disk = Disk(1000, 600, 10, 4)
    node = Node(
        name="n",
        booted_at=BOOTED,
        meminfo={"MemTotal": 10, "MemAvailable": 7, "MemFree": 5},
        pids=3,
        pids_max=9,
        disk=disk,
        pods=usage_of(2, 30),
        pods_memory_bytes=90,
    )
    return Summary(
        node=node_stats(node, AT, nanocores=5, cpu_ns=60 * 10**9),
        pods=(pod_stats(msgspec.convert(web, Pod), measures, disk, AT),),
    )


def pods() -> list[Pod]:
    containers = [{"name": name, "image": "x"} for name in ("a", "b")]
    running = {"running": {"startedAt": "2026-01-01T12:00:00Z"}}
    ran = {"state": running, "image": "x:latest", "containerID": "process://1"}
    statuses = [{"name": name, **ran} for name in ("a", "b")]
    web = pod_tree("web", uid="u", containers=containers)
    web["status"] = {"containerStatuses": statuses, "startTime": "2026-01-01T11:00:00Z"}
    return [msgspec.convert(each, Pod) for each in (web, pod_tree("idle", uid="i"))]


def test_summary_reports_node_pod_and_container_usage() -> None:
    document = msgspec.to_builtins(summary())
    node = document["node"]
    assert node["startTime"] == "2026-01-01T00:00:00Z"
    assert (node["memory"]["availableBytes"], node["memory"]["workingSetBytes"]) == (7168, 3072)
    assert (node["fs"]["usedBytes"], node["fs"]["inodesUsed"]) == (400, 6)
    assert node["systemContainers"][0]["memory"]["availableBytes"] == 60
    [web] = document["pods"]
    assert web["podRef"] == {"name": "web", "namespace": "default", "uid": "u"}
    assert [each["name"] for each in web["containers"]] == ["a", "b"]
    cpu = {"time": "2026-01-02T00:00:00Z", "usageNanoCores": 3, "usageCoreNanoSeconds": 2 * 10**9}
    assert web["cpu"] == cpu
    assert web["memory"]["workingSetBytes"] == 30
    # the container has no memory limit
    assert "availableBytes" not in web["containers"][0]["memory"]
    assert web["containers"][1]["memory"]["availableBytes"] == 30
    assert web["ephemeral-storage"]["usedBytes"] == 112
    assert (web["volume"][0]["name"], web["volume"][0]["usedBytes"]) == ("v", 100)
    assert web["process_stats"] == {"process_count": 1}
    assert (web["network"]["name"], web["network"]["txBytes"]) == ("eth0", 3)
    assert len(web["network"]["interfaces"]) == 2
    psi = {"total": 7000, "avg10": 1.5, "avg60": 0.0, "avg300": 0.0}
    assert web["io"]["psi"]["some"] == psi
    assert "psi" not in web["memory"]
    short = msgspec.to_builtins(cpu_and_memory(summary()))["pods"][0]
    assert short.keys() == {"podRef", "startTime", "containers", "cpu", "memory", "swap"}


def test_resource_metrics_carry_their_timestamps() -> None:
    by_name = {each.name: each for each in resource_metrics(summary())}
    assert by_name["node_cpu_usage_seconds_total"].values == [((), 60.0, AT.timestamp())]
    container_memory = by_name["container_memory_working_set_bytes"]
    assert container_memory.labels == ("container", "pod", "namespace")
    assert container_memory.values[0] == (("a", "web", "default"), 10, AT.timestamp())
    assert by_name["pod_cpu_usage_seconds_total"].values == [
        (("web", "default"), 2.0, AT.timestamp())
    ]


def test_traffic_ignores_loopback_and_veth_interfaces() -> None:
    counters = "  1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16"
    text = f"head\nhead\n    lo:{counters}\n  eth0:{counters}\nveth12:{counters}\n"
    assert traffic_of(text) == [Traffic("eth0", 1, 2, 3, 4, 9, 10, 11, 12)]


def test_configz_is_a_valid_kubelet_configuration() -> None:
    settings, _ = settings_of(
        {
            "kind": "KubeletConfiguration",
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "maxPods": 7,
            "evictionHard": {"memory.available": "1Gi"},
            "imageMinimumGCAge": "90s",
        }
    )
    config = Config(data_dir=Path("/d"), listen="10.0.0.1:10250")
    result = configuration(config, settings)
    assert (result["address"], result["port"], result["maxPods"]) == ("10.0.0.1", 10250, 7)
    assert result["imageMinimumGCAge"] == "1m30s"
    again = settings_of(result)[0]
    assert with_file_settings(config, again) == config
    assert configuration(config, again) == result
    assert configuration(Config(), Settings())["evictionHard"]["memory.available"] == "100Mi"


def test_cgroup_metrics_match_cadvisor() -> None:
    usage = Usage(cpu_ns=3 * 10**9, memory_bytes=9, working_set_bytes=7, throttled_periods=2)
    web = pods()[0]
    groups = list(groups_of(web, {"a": usage}, total([usage, usage]), [Traffic("eth0", 5)], AT))
    path = "/kubepods/besteffort/podu"
    assert [each.labels for each in groups] == [
        ("a", f"{path}/1", "x:latest", "1", "default", "web"),
        ("", path, "", "", "default", "web"),
    ]
    result = {each.name: each.values for each in cadvisor_metrics(groups, AT.timestamp())}
    assert result["container_cpu_usage_seconds_total"] == [
        ((*groups[0].labels, "total"), 3.0, None),
        ((*groups[1].labels, "total"), 6.0, None),
    ]
    assert result["container_memory_working_set_bytes"][0][1] == 7
    assert result["container_spec_memory_limit_bytes"] == [(groups[0].labels, 0, None)]
    # the container has no CPU limit, so it is never throttled
    assert result["container_spec_cpu_quota"] == []
    assert [value for _, value, _ in result["container_cpu_cfs_throttled_periods_total"]] == [4]
    assert result["container_network_receive_bytes_total"] == [
        ((*groups[1].labels, "eth0"), 5, None)
    ]


def test_disk_io_is_labelled_with_the_path_of_its_device() -> None:
    usage = Usage(disks=(DiskIo("8:0", 4096, 8192, 1, 2), DiskIo("0:99", 1, 1, 1, 1)))
    [group] = groups_of(pods()[0], {"a": usage}, None, [], AT)
    labels = (*group.labels, "/dev/sda")
    assert {
        family.name: family.values for family in disk_metrics([group], {"8:0": "/dev/sda"})
    } == {
        "container_fs_reads_bytes_total": [(labels, 4096, None)],
        "container_fs_writes_bytes_total": [(labels, 8192, None)],
        "container_fs_reads_total": [(labels, 1, None)],
        "container_fs_writes_total": [(labels, 2, None)],
    }


def test_pvc_volume_stats_are_exported() -> None:
    result = {
        each.name: each.values
        for each in volume_metrics({("ns", "data"): VolumeCapacity(9, 3, 5, 8, 6)})
    }
    assert result["kubelet_volume_stats_available_bytes"] == [(("ns", "data"), 3.0, None)]
    assert result["kubelet_volume_stats_inodes_used"] == [(("ns", "data"), 2.0, None)]


def test_metrics_use_the_prometheus_text_format() -> None:
    odd = 'a "b"\\ \n'
    values = [((odd, "n"), 1.5, None), (("x", "n"), float("inf"), 2.5)]
    family = Family("seen_total", "How often.", ("pod", "namespace"), values)
    text = text_of([family, Family("up", "Whether.", (), [((), 1, None)])]).decode()
    counter, gauge = text_string_to_metric_families(text)
    assert (counter.type, gauge.type) == ("counter", "gauge")
    assert [(each.labels, each.value, each.timestamp) for each in counter.samples] == [
        ({"namespace": "n", "pod": odd}, 1.5, None),
        ({"namespace": "n", "pod": "x"}, float("inf"), 2.5),
    ]
    assert gauge.samples[0].value == 1

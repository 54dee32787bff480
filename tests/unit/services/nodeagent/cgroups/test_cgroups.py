"""Cgroup settings and their files in cgroup v1 and v2."""

from pathlib import Path
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod, PodStatus
from pybernetes.formats import mountinfo
from pybernetes.services.nodeagent.cgroups.hierarchy import V1, V2, Mount, Unavailable, find
from pybernetes.services.nodeagent.core.pods.observed import Limits
from pybernetes.services.nodeagent.core.resources.files import (
    IO_BYTES_V1,
    IO_OPERATIONS_V1,
    DiskIo,
    Usage,
    settings_v1,
    settings_v2,
    usage_v1,
    usage_v2,
    weight_of,
)
from pybernetes.services.nodeagent.core.resources.groups import (
    Values,
    class_values,
    container_values,
    pod_path,
    pod_values,
)
from tests.support.builders import pod_tree

MIB = 1 << 20


def pod(*resources: dict[str, Any], **spec: Any) -> Pod:
    containers = [
        {"name": f"c{number}", "image": "x", "resources": each}
        for number, each in enumerate(resources)
    ]
    return msgspec.convert(pod_tree(uid="u", containers=containers, **spec), Pod)


def guaranteed_resources(cpu: str, memory: str) -> dict[str, Any]:
    amounts = {"cpu": cpu, "memory": memory}
    return {"requests": amounts, "limits": amounts}


def test_pod_cgroup_path_depends_on_the_qos_class() -> None:
    assert pod_path(pod(guaranteed_resources("1", "1Gi"))) == "kubepods/podu"
    assert pod_path(pod({"requests": {"cpu": "1"}})) == "kubepods/burstable/podu"
    assert pod_path(pod({})) == "kubepods/besteffort/podu"


def test_pod_level_resources_decide_the_qos_class_unless_the_status_has_one() -> None:
    guaranteed = pod({}, resources=guaranteed_resources("1", "1Gi"))
    assert pod_path(guaranteed) == f"kubepods/pod{guaranteed.metadata.uid}"
    running = msgspec.structs.replace(guaranteed, status=PodStatus(qos_class="BestEffort"))
    assert pod_path(running) == f"kubepods/besteffort/pod{guaranteed.metadata.uid}"


def test_pod_cgroup_has_the_sum_of_its_containers_resources() -> None:
    assert pod_values(
        pod(guaranteed_resources("500m", "64Mi"), guaranteed_resources("1", "32Mi")), pids=9
    ) == Values(shares=1536, quota_us=150_000, memory_bytes=96 * MIB, pids=9)


def test_pod_cgroup_is_unlimited_if_any_container_is() -> None:
    values = pod_values(pod(guaranteed_resources("500m", "64Mi"), {"limits": {"cpu": "1"}}))
    assert (values.quota_us, values.memory_bytes) == (150_000, 0)


def test_pod_cgroup_includes_pod_level_resources_and_overhead() -> None:
    limits = {"limits": {"memory": "100Mi"}, "requests": {"cpu": "2"}}
    values = pod_values(pod({}, resources=limits, overhead={"memory": "10Mi", "cpu": "1"}))
    assert (values.shares, values.quota_us, values.memory_bytes) == (3072, 0, 110 * MIB)


def test_huge_pages_are_limited_by_size() -> None:
    amounts = {"hugepages-2Mi": "4Mi", "memory": "1Mi"}
    values = pod_values(pod({"requests": amounts, "limits": amounts}))
    assert values.huge_bytes == {"2MB": 4 * MIB}


def test_qos_class_cpu_shares_are_the_sum_of_their_pods_requests() -> None:
    pods = [pod({"requests": {"cpu": "1"}}), pod({"requests": {"cpu": "1"}}), pod({})]
    assert class_values(pods) == {
        "kubepods/burstable": Values(shares=2048),
        "kubepods/besteffort": Values(shares=2),
    }


def test_limits_are_formatted_for_cgroup_v1_and_v2() -> None:
    values = container_values(Limits(64_000, 32 * MIB, 100))
    assert [(each.file, each.text) for each in settings_v1(values)] == [
        ("cpu.shares", "102"),
        ("cpu.cfs_period_us", "100000"),
        ("cpu.cfs_quota_us", "6400000"),
        ("memory.limit_in_bytes", "33554432"),
    ]
    assert [(each.file, each.text) for each in settings_v2(values)] == [
        ("cpu.weight", "17"),
        ("cpu.max", "6400000 100000"),
        ("memory.max", "33554432"),
        ("memory.swap.max", "0"),
        ("memory.oom.group", "1"),
    ]
    unlimited = container_values(Limits())
    assert "-1" in {each.text for each in settings_v1(unlimited)}
    assert "max 100000" in {each.text for each in settings_v2(unlimited)}


@pytest.mark.parametrize(("shares", "weight"), [(2, 1), (1024, 100), (1 << 18, 10_000)])
def test_cpu_shares_convert_to_v2_weights(shares: int, weight: int) -> None:
    assert weight_of(shares) == weight


def test_usage_parses_the_same_from_cgroup_v1_and_v2() -> None:
    v1 = usage_v1(
        {
            "cpuacct.usage": "3000000000\n",
            "cpuacct.stat": "user 200\nsystem 100\n",
            "memory.stat": "total_inactive_file 30\ntotal_rss 50\ntotal_pgfault 7\n",
            "memory.usage_in_bytes": "100\n",
            "memory.limit_in_bytes": "9223372036854771712\n",
            "memory.oom_control": "oom_kill_disable 0\nunder_oom 0\noom_kill 2\n",
            "pids.current": "4\n",
        },
        100,
    )
    v2 = usage_v2(
        {
            "cpu.stat": "usage_usec 3000000\nuser_usec 2000000\nsystem_usec 1000000\n",
            "memory.stat": "anon 50\ninactive_file 30\npgfault 7\n",
            "memory.current": "100\n",
            "memory.max": "max\n",
            "memory.events": "max 0\noom_kill 2\n",
            "pids.current": "4\n",
        }
    )
    assert v1 == v2
    assert v1 == Usage(
        cpu_ns=3 * 10**9,
        user_ns=2 * 10**9,
        system_ns=10**9,
        memory_bytes=100,
        working_set_bytes=70,
        rss_bytes=50,
        page_faults=7,
        oom_kills=2,
        pids=4,
    )


def test_cgroup_version_is_detected_from_mountinfo() -> None:
    v2 = b"30 23 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw\n"
    v1 = b"33 32 0:29 /in /sys/fs/cgroup/cpu,cpuacct rw - cgroup  rw,cpu,cpuacct\n"
    assert isinstance(find(mountinfo.parse(v2)), V2)
    assert isinstance(find(mountinfo.parse(v2 + v1)), V1)
    with pytest.raises(Unavailable):
        find(mountinfo.parse(b"22 1 8:1 / / rw - ext4 /dev/sda1 rw\n"))


def test_cgroups_that_other_programs_mount_are_not_used() -> None:
    paths = ("/run/before", "/sys/fs/cgroup", "/sys/fs/cgroup/part", "/run/after")
    hierarchy = find(mountinfo.Mounted(path, "cgroup2") for path in paths)
    assert hierarchy.procs_files("/a") == ["/sys/fs/cgroup/a/cgroup.procs"]


def test_v2_enables_and_configures_only_available_controllers(tmp_path: Path) -> None:
    """Regular files stand in for cgroupfs, with two controllers available at the root."""
    (tmp_path / "cgroup.controllers").write_text("cpu memory rdma\n")
    (tmp_path / "cgroup.subtree_control").write_text("cpu\n")
    pods = tmp_path / "kubepods"
    pods.mkdir()
    (pods / "cgroup.controllers").write_text("cpu memory\n")
    (pods / "cpu.weight").write_text("100\n")
    hierarchy = V2(Mount(tmp_path))
    hierarchy.make("/kubepods", Values(shares=2, pids=5))
    assert (tmp_path / "cgroup.subtree_control").read_text() == "+memory"
    assert (pods / "cpu.weight").read_text() == "1"
    assert not (pods / "pids.max").exists()
    assert hierarchy.procs_files("/kubepods") == [f"{pods}/cgroup.procs"]
    assert hierarchy.oom_kill_file("/kubepods") == f"{pods}/memory.events"
    assert hierarchy.children("/") == {"kubepods"}


def test_cgroup_v1_and_v2_report_disk_io_by_device() -> None:
    v1 = {
        IO_BYTES_V1: "8:0 Read 4096\n8:0 Write 8192\n8:0 Total 12288\nTotal 12288\n",
        IO_OPERATIONS_V1: "8:0 Read 1\n8:0 Write 2\n8:0 Total 3\nTotal 3\n",
    }
    v2 = {"io.stat": "7:0 \n8:0 rbytes=4096 wbytes=8192 rios=1 wios=2 cost.vrate=99.5\n"}
    expected = (DiskIo("8:0", read_bytes=4096, written_bytes=8192, reads=1, writes=2),)
    assert usage_v1(v1, 100).disks == usage_v2(v2).disks == expected
    assert usage_v1({IO_BYTES_V1: "Total 0\n"}, 100).disks == ()


def test_v1_applies_limits_if_the_blkio_cgroup_cannot_be_created(tmp_path: Path) -> None:
    (tmp_path / "blkio").touch()  # mkdir below a file fails, even for root
    hierarchy = V1({name: Mount(tmp_path / name) for name in ("blkio", "pids")})
    hierarchy.make("/pod", Values(pids=7))
    assert (tmp_path / "pids/pod/pids.max").read_text() == "7"
    assert hierarchy.procs_files("/pod") == [str(tmp_path / "pids/pod/cgroup.procs")]


def test_v2_creates_the_cgroup_if_the_io_controller_cannot_be_enabled(tmp_path: Path) -> None:
    (tmp_path / "cgroup.controllers").write_text("io")
    (tmp_path / "cgroup.subtree_control").symlink_to("/proc/version")  # not writable, even by root
    V2(Mount(tmp_path)).make("/pod", Values())
    assert (tmp_path / "pod").is_dir()

"""Eviction with statistics that are incomplete, or of separate file systems."""

import pytest
from msgspec.structs import replace

from pybernetes.services.nodeagent.core.node.stats import FsStats, NodeStats
from pybernetes.services.nodeagent.core.resources.eviction import for_pressure
from pybernetes.services.nodeagent.core.resources.pressure import Availability, observe
from pybernetes.services.nodeagent.core.resources.thresholds import Amount, Threshold

from .test_eviction import NOW, pod, stats


def victim(signal, usage):
    pods = [pod("layers"), pod("logs")]
    due = [Threshold(signal, Amount(1))]
    return for_pressure(due, {}, pods, usage, 0, has_image_fs=True).pod.metadata.name


def test_only_the_signals_that_have_statistics_are_observed():
    disk = FsStats(time=NOW, inodes=10, inodes_free=3)
    observed = observe(NodeStats(node_name="n", start_time=NOW, fs=disk))
    assert observed == {"nodefs.inodesFree": Availability(3, 10)}


@pytest.mark.parametrize(("signal", "name"), [("imagefs", "layers"), ("nodefs", "logs")])
def test_the_pod_that_fills_the_file_system_under_pressure_is_evicted(signal, name):
    layers = stats("layers", disk_mib=9)
    logs = stats("logs", disk_mib=1)
    logs = replace(logs, containers=[replace(x, logs=x.rootfs) for x in logs.containers])
    assert victim(f"{signal}.available", {"layers": layers, "logs": logs}) == name


def test_a_pod_without_statistics_is_evicted_first():
    assert victim("memory.available", {"layers": stats("layers", mib=900)}) == "logs"

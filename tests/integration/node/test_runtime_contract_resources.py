"""The contract for CPU and memory limits of every runtime that runs real containers."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from pybernetes.component.clock import SystemClock
from pybernetes.services.nodeagent.cgroups.pods import PodGroups, open_groups
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.node.settings import Settings
from pybernetes.services.nodeagent.core.pods.observed import ContainerRun, Limits, Phase
from pybernetes.services.nodeagent.node import runtimes
from pybernetes.services.nodeagent.node.statistics import Statistics
from pybernetes.services.nodeagent.runtime.protocol import (
    ContainerConfig,
    ContainerRuntime,
    SandboxConfig,
)
from pybernetes.testing.ports import free_network
from tests.support import one_node
from tests.support.python_image import IMAGE
from tests.support.requirements import require_runtime

NETWORK = free_network()
MIB = 1 << 20
WITHIN_S = 60.0
PERIODS_S = 0.5
"""Several CFS periods of 100 ms. A container that exceeds its quota is throttled in each."""
MEMORY_HOG = "held = []\nwhile True: held.append(b'x' * (8 << 20))"
IDLE = "import time; time.sleep(1000)"
BUSY = "while True: pass"


class Bench:
    """A single-container pod on a node that enforces limits."""

    def __init__(self, runtime: ContainerRuntime, groups: PodGroups) -> None:
        self.runtime = runtime
        self.groups = groups
        self.pod = one_node.pod()
        self.uid = self.pod.metadata.uid
        self.changed = asyncio.Event()

    async def start_program(self, program: str, limits: Limits) -> ContainerRun:
        group = self.groups.make(self.pod)
        await self.runtime.create_sandbox(
            SandboxConfig(
                uid=self.uid,
                name="pod",
                namespace="default",
                hostname="pod",
                ip=f"{NETWORK}.1.2",
                cgroup=group,
            )
        )
        command = ("python3", "-c", program)
        config = ContainerConfig(
            name="main", attempt=0, image=IMAGE, command=command, limits=limits
        )
        await self.runtime.start_container(self.uid, config)
        return await self.run()

    async def run(self) -> ContainerRun:
        run = (await self.runtime.inspect(self.uid)).newest("main")
        assert run is not None
        return run

    async def until_ended(self) -> ContainerRun:
        async with asyncio.timeout(WITHIN_S):
            while True:
                self.changed.clear()
                run = await self.run()
                if run.phase is Phase.EXITED:
                    return run
                await self.changed.wait()


@pytest.fixture(params=["process", pytest.param("docker", marks=pytest.mark.docker)])
async def bench(request: Any, tmp_path: Path) -> AsyncIterator[Bench]:
    require_runtime(request.param)
    node = one_node.config(tmp_path, NETWORK, request.param)
    groups = open_groups(node, Settings())
    clock = SystemClock()
    if groups.disabled_reason:
        pytest.skip(groups.disabled_reason)
    runtime = await runtimes.create_runtime(node, clock, groups=groups)
    test_bench = Bench(runtime, groups)
    await runtime.start(lambda _uid: test_bench.changed.set())
    events_task = asyncio.create_task(runtime.run_events())
    try:
        yield test_bench
        await runtime.remove_sandbox(test_bench.uid)
        groups.remove(test_bench.uid)
        assert one_node.leaked_resources(node) == []
    finally:
        events_task.cancel()
        await runtime.close()
        await runtimes.cleanup(node, clock)


async def test_container_over_its_memory_limit_is_oom_killed(
    bench: Bench,
) -> None:
    await bench.start_program(MEMORY_HOG, Limits(memory_bytes=64 * MIB))
    run = await bench.until_ended()
    assert (run.reason, run.exit_code) == ("OOMKilled", 137)


async def test_limits_are_enforced_reported_and_resized_in_place(bench: Bench) -> None:
    first = Limits(cpu_milli=64_000, memory_bytes=64 * MIB, cpu_request_milli=100)
    run = await bench.start_program(BUSY, first)
    assert run.limits == first  # the CPU limit may exceed the host's CPU count
    usage = bench.groups.usage(run)
    assert usage is not None
    assert usage.memory_limit_bytes == 64 * MIB
    assert 0 < usage.working_set_bytes < 64 * MIB
    assert usage.throttled_periods == 0
    second = Limits(cpu_milli=50, memory_bytes=128 * MIB, cpu_request_milli=20)
    await bench.runtime.resize_container(bench.uid, "main", second)
    assert (await bench.run()).limits == second
    await asyncio.sleep(PERIODS_S)
    after = bench.groups.usage(run)
    assert after is not None
    assert after.throttled_periods > 0
    assert after.memory_limit_bytes == 128 * MIB
    pod_usage = bench.groups.usage_of_pod(bench.pod)
    assert pod_usage is not None
    assert pod_usage.cpu_ns >= after.cpu_ns


@pytest.mark.parametrize("bench", [pytest.param("docker", marks=pytest.mark.docker)], indirect=True)
async def test_usage_of_containers_outside_the_pod_cgroup_is_summed(bench, tmp_path):
    """The systemd cgroup driver places containers outside the pod cgroup."""
    bench.runtime.uses_pod_cgroups = bench.runtime._sandboxes.accepts_cgroup_parent = False
    bench.groups.memory_bytes -= MIB  # simulate reserved memory
    await bench.start_program(IDLE, Limits())
    get_observed = {bench.uid: await bench.runtime.inspect(bench.uid)}.get
    node = Config(data_dir=tmp_path)
    statistics = Statistics(
        node, bench.runtime, bench.groups, lambda: [bench.pod], SystemClock(), get_observed
    )
    summary = await statistics.summary(with_storage=False)
    (pod,) = summary.pods
    (all_pods,) = summary.node.system_containers
    used = pod.containers[0].memory.working_set_bytes
    assert pod.memory.working_set_bytes == all_pods.memory.working_set_bytes == used > 0
    assert (await statistics.node()).system_containers[0].memory.working_set_bytes > 0

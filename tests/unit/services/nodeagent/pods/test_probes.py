"""The probes of one pod, and the readiness of a container without any."""

import asyncio
import os
from datetime import UTC, datetime, timedelta

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.component.clock import SystemClock
from pybernetes.services.nodeagent.core.pods.observed import ContainerRun, Observed, Phase
from pybernetes.services.nodeagent.node.runtimes import create_runtime
from pybernetes.services.nodeagent.pods.prober import NoProber
from pybernetes.services.nodeagent.pods.probes import PodProbes
from tests.support import one_node
from tests.support.builders import pod_tree


async def test_a_running_container_without_probes_is_ready_at_once(tmp_path):
    config = one_node.config(tmp_path, "127.99", "fake")
    runtime = await create_runtime(config, SystemClock())
    pod = msgspec.convert(pod_tree(containers=[{"name": "main", "image": "app"}]), Pod)
    run = ContainerRun("main", 0, "id", "", "", Phase.RUNNING, datetime.now(UTC), pid=os.getpid())
    prober = NoProber(runtime)
    probes = PodProbes(prober, one_node.actions(config, runtime).recorder, lambda: None)
    assert probes.follow(pod, Observed(None, {"main": (run,)}), run.started_at)["main"].ready


async def probes_of_an_old_run(tmp_path, main):
    """Return the health of a container that started an hour ago, once its probes have run."""
    config = one_node.config(tmp_path, "127.99", "fake")
    runtime = await create_runtime(config, SystemClock())
    pod = msgspec.convert(pod_tree(containers=[main]), Pod)
    now = datetime.now(UTC)
    run = ContainerRun("main", 0, "id", "", "", Phase.RUNNING, now - timedelta(hours=1))
    observed = Observed(None, {"main": (run,)})
    changed = asyncio.Event()
    prober = NoProber(runtime, first_probe_max_s=0)
    probes = PodProbes(prober, one_node.actions(config, runtime).recorder, changed.set)
    async with asyncio.TaskGroup() as probes.tasks, asyncio.timeout(5):
        probes.follow(pod, observed, now)
        await changed.wait()
        health = probes.follow(pod, observed, now)
        probes.stop()
    return health["main"]


async def test_the_initial_delay_counts_from_the_start_of_the_container(tmp_path):
    probe = {"exec": {"command": ["true"]}, "initialDelaySeconds": 600}
    main = {"name": "main", "image": "app", "readinessProbe": probe}
    assert (await probes_of_an_old_run(tmp_path, main)).ready

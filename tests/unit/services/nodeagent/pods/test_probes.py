"""The probes of one pod, and the readiness of a container without any."""

import asyncio
import os
from datetime import UTC, datetime, timedelta

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.component.clock import SystemClock
from pybernetes.services.nodeagent.core.pods.observed import ContainerRun, Observed, Phase
from pybernetes.services.nodeagent.core.pods.probes import KUBELET_TIMING, SIMULATED_TIMING
from pybernetes.services.nodeagent.node.runtimes import create_runtime
from pybernetes.services.nodeagent.pods.prober import NoProber
from pybernetes.services.nodeagent.pods.probes import PodProbes
from pybernetes.services.nodeagent.runtime.container_process import with_verified_pid
from tests.support import one_node
from tests.support.builders import pod_tree


@pytest.mark.parametrize(
    ("pid", "is_ready"), [(0, True), (os.getpid(), False)], ids=["none", "lost"]
)
async def test_a_container_whose_reported_process_is_gone_is_not_ready(tmp_path, pid, is_ready):
    config = one_node.config(tmp_path, "127.99", "fake")
    actions = one_node.actions(config, await create_runtime(config, SystemClock()))
    pod = msgspec.convert(pod_tree(), Pod)
    name = pod.spec.containers[0].name
    reported = ContainerRun(name, 0, "id", "", "", Phase.RUNNING, datetime.now(UTC), pid=pid)
    run = with_verified_pid(reported, "c0ffee" * 10)
    assert run.pid == 0
    probes = PodProbes(actions.prober, actions.recorder, lambda: None)
    async with asyncio.TaskGroup() as probes.tasks:
        health = probes.follow(pod, Observed(None, {name: (run,)}), run.started_at)
        probes.stop()
    assert health[name].ready == is_ready


async def test_on_a_strict_node_a_running_container_without_probes_is_ready_at_once(tmp_path):
    config = one_node.config(tmp_path, "127.99", "fake")
    runtime = await create_runtime(config, SystemClock())
    pod = msgspec.convert(pod_tree(containers=[{"name": "main", "image": "app"}]), Pod)
    run = ContainerRun("main", 0, "id", "", "", Phase.RUNNING, datetime.now(UTC), pid=os.getpid())
    prober = NoProber(runtime, timing=KUBELET_TIMING)
    probes = PodProbes(prober, one_node.actions(config, runtime).recorder, lambda: None)
    assert probes.follow(pod, Observed(None, {"main": (run,)}), run.started_at)["main"].ready


async def probes_of_an_old_run(tmp_path, main, **more):
    """Return the health of a container that started an hour ago, once its probes have run."""
    config = one_node.config(tmp_path, "127.99", "fake")
    runtime = await create_runtime(config, SystemClock())
    pod = msgspec.convert(pod_tree(containers=[main]), Pod)
    now = datetime.now(UTC)
    run = ContainerRun("main", 0, "id", "", "", Phase.RUNNING, now - timedelta(hours=1))
    observed = Observed(None, {"main": (run,)})
    changed = asyncio.Event()
    prober = NoProber(runtime, timing=SIMULATED_TIMING)
    probes = PodProbes(prober, one_node.actions(config, runtime).recorder, changed.set)
    async with asyncio.TaskGroup() as probes.tasks, asyncio.timeout(5):
        probes.follow(pod, observed, now, **more)
        await changed.wait()
        health = probes.follow(pod, observed, now, **more)
        probes.stop()
    return health["main"]


async def test_the_initial_delay_counts_from_the_start_of_the_container(tmp_path):
    probe = {"exec": {"command": ["true"]}, "initialDelaySeconds": 600}
    main = {"name": "main", "image": "app", "readinessProbe": probe}
    assert (await probes_of_an_old_run(tmp_path, main)).ready


async def test_a_pod_that_the_node_terminates_keeps_only_its_readiness_probe(tmp_path):
    failing = {"httpGet": {"port": 80, "httpHeaders": [{"name": "a", "value": "\n"}]}}
    main = {"name": "main", "image": "app", "readinessProbe": {"exec": {"command": ["true"]}}}
    main["livenessProbe"] = failing | {"failureThreshold": 1}
    assert (await probes_of_an_old_run(tmp_path, main)).failed
    health = await probes_of_an_old_run(tmp_path, main, is_ending=True)
    assert (health.ready, health.failed) == (True, None)

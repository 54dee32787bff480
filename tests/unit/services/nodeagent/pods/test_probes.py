"""The readiness of a container without probes."""

import asyncio
import os
from datetime import UTC, datetime

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.component.clock import SystemClock
from pybernetes.services.nodeagent.core.pods.observed import ContainerRun, Observed, Phase
from pybernetes.services.nodeagent.node.runtimes import choose
from pybernetes.services.nodeagent.pods.probes import PodProbes
from pybernetes.services.nodeagent.runtime.container_process import with_verified_pid
from tests.support import one_node
from tests.support.builders import pod_tree


@pytest.mark.parametrize(
    ("pid", "is_ready"), [(0, True), (os.getpid(), False)], ids=["none", "lost"]
)
async def test_a_container_whose_reported_process_is_gone_is_not_ready(tmp_path, pid, is_ready):
    config = one_node.config(tmp_path, "127.99", "fake")
    actions = one_node.actions(config, await choose(config, SystemClock()))
    pod = msgspec.convert(pod_tree(), Pod)
    name = pod.spec.containers[0].name
    reported = ContainerRun(name, 0, "id", "", "", Phase.RUNNING, datetime.now(UTC), pid=pid)
    run = with_verified_pid(reported, "c0ffee" * 10)
    assert run.pid == 0
    probes = PodProbes(actions.prober, actions.recorder, lambda: None)
    async with asyncio.TaskGroup() as probes.tasks:
        health = probes.follow(pod, Observed(None, {name: (run,)}))
        probes.stop()
    assert health[name].ready == is_ready

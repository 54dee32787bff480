"""Whichever calls of the runtime fail, every pod reaches its state, and none is harmed."""

import asyncio
import errno
import os
import random
from collections import Counter
from contextlib import asynccontextmanager
from dataclasses import replace
from datetime import timedelta

import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import use_cluster_clock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.component.timers import MovableClock
from pybernetes.services.nodeagent import boundaries
from pybernetes.services.nodeagent.pods import hooks
from pybernetes.services.nodeagent.pods.manager import PodManager
from pybernetes.services.nodeagent.runtime.fake import FakeExec, FakeRuntime, Program, World
from pybernetes.services.nodeagent.runtime.protocol import StartError
from tests.support import one_node
from tests.support.objects import FakeObjects
from tests.support.pod_bench import PodBench, container

STEP = timedelta(seconds=20)
FAULTS_MAX = 12


def run(command):
    return {"exec": {"command": [command]}}


WEB = container(
    "web",
    "",
    startupProbe={**run("startup"), "failureThreshold": 1},
    readinessProbe=run("readiness"),
    livenessProbe={**run("liveness"), "failureThreshold": 1},
    lifecycle={"postStart": run("post-start"), "preStop": run("pre-stop")},
)


class Faults:
    """Fails calls at random, in each way in which a call can fail."""

    def __init__(self, rng, share):
        self.rng = rng
        self.share = share
        self.left = FAULTS_MAX

    def maybe(self):
        if self.left and self.rng.random() < self.share:
            self.left -= 1
            exhausted = OSError(errno.EMFILE, os.strerror(errno.EMFILE))
            errors = [exhausted, ExceptionGroup("", [exhausted]), KeyError("a bug")]
            errors += [StartError("ExecError", "the engine is down"), asyncio.CancelledError()]
            raise self.rng.choice(errors)


def faulty(call):
    async def method(self, *args, **kwargs):
        await asyncio.sleep(0)
        self.faults.maybe()
        return await call(self, *args, **kwargs)

    return method


class FaultyExec(FakeExec):
    wait = faulty(FakeExec.wait)
    close = faulty(FakeExec.close)


class FaultyRuntime(FakeRuntime):
    pods = faulty(FakeRuntime.pods)
    inspect = faulty(FakeRuntime.inspect)
    create_sandbox = faulty(FakeRuntime.create_sandbox)
    start_container = faulty(FakeRuntime.start_container)
    stop_container = faulty(FakeRuntime.stop_container)
    release_network = faulty(FakeRuntime.release_network)
    remove_sandbox = faulty(FakeRuntime.remove_sandbox)

    def __init__(self, config, clock, world, faults):
        super().__init__(config, clock, world)
        self.faults = faults
        self.commands = Counter()

    @faulty
    async def exec(self, uid, name, command, *, tty, stdin):
        await super().exec(uid, name, command, tty=tty, stdin=stdin)
        self.commands[command[0]] += 1
        session = FaultyExec(command, stdin=stdin)
        session.faults = self.faults
        return session


class Node(PodBench):
    def __init__(self, api, tmp_path, faults):
        super().__init__(api, one_node.config(tmp_path, "127.99", "fake"))
        self.clock = MovableClock()
        self.starts = Counter()
        self.world = World(self._program)
        self.runtime = FaultyRuntime(self.config, self.clock, self.world, faults)
        use_cluster_clock(self.clock)

    def _program(self, config):
        self.starts[config.name] += 1
        return Program(lasts_s=0 if config.name in ("init", "job") else None)

    @asynccontextmanager
    async def agent(self):
        async with dial(self.api.target, None) as channel:
            client = ObjectsClient(channel, field_manager="test")
            recorder = EventRecorder(client, component="test", clock=self.clock, ids=SystemIds())
            actions = replace(one_node.actions(self.config, self.runtime), recorder=recorder)

            async def serve():
                async with asyncio.TaskGroup() as tasks:
                    informers = Informers(client, tasks)
                    manager = PodManager(informers.of(Pod), actions, client, self.clock, tasks)
                    await self.runtime.start(manager.on_change)
                    manager.follow_static([])
                    informers.start()
                    tasks.create_task(recorder.run())
                    tasks.create_task(manager.run())

            async with asyncio.TaskGroup() as outer:
                serving = outer.create_task(serve())
                yield
                serving.cancel()

    async def until(self, is_done):
        """Move the clock past back-offs and probe periods until a condition holds."""
        async with asyncio.timeout(60):
            while not is_done():
                self.clock.advance(STEP)
                await asyncio.sleep(0.005)

    def is_ready(self, name):
        return any(each.ready for each in self.pod(name).status.container_statuses)


@pytest.mark.core
@pytest.mark.parametrize("seed", range(20))
async def test_pods_converge_and_start_once_whichever_calls_fail(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(hooks, "HOOK_RETRIES_MAX", FAULTS_MAX)
    rng = random.Random(seed)
    faults = Faults(rng, rng.choice([0.05, 0.15, 0.3]))
    async with FakeObjects(ids=SystemIds()) as api:
        node = Node(api, tmp_path, faults)
        commands = node.runtime.commands
        node.run("web", containers=[WEB], terminationGracePeriodSeconds=60)
        node.run("job", containers=[container("job", "")], initContainers=[container("init", "")])
        async with node.agent():
            await node.until(lambda: node.is_ready("web"))
            await node.until(lambda: node.pod("job").status.phase == "Succeeded")
        faults.left = FAULTS_MAX
        node.run("late", containers=[container("late", "")])
        async with node.agent():
            probed = commands["liveness"]
            await node.until(lambda: node.is_ready("late") and commands["liveness"] > probed + 2)
            assert node.is_ready("web")
            assert node.pod("web").status.pod_ip != node.pod("late").status.pod_ip
            for name in ("web", "job", "late"):
                node.delete(name)
            await node.until(lambda: not api.list(Pod) and not node.world.pods)
    assert node.starts == {"web": 1, "init": 1, "job": 1, "late": 1}
    assert commands["post-start"] >= 1
    assert commands["pre-stop"] >= 1


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("call", "reason", "prefix"),
    [
        ("inspect", "FailedSync", "Error"),
        ("create_sandbox", "FailedCreatePodSandBox", "Failed to create pod sandbox"),
        ("start_container", "Failed", "Error"),
        ("exec", "FailedPostStartHook", "PostStartHook could not be run, will retry"),
        ("exec", "Unhealthy", "Liveness probe errored and resulted in unknown state"),
    ],
)
async def test_an_error_is_an_event_of_its_pod_alone(tmp_path, call, reason, prefix):
    async with FakeObjects(ids=SystemIds()) as api:
        node = Node(api, tmp_path, Faults(random.Random(0), 0))
        part = "livenessProbe" if reason == "Unhealthy" else "lifecycle"
        node.run("sick", containers=[container("sick", "", **{part: WEB[part]})])
        node.run("well", containers=[container("well", "", **{part: WEB[part]})])
        uid = node.pod("sick").metadata.uid
        works = getattr(node.runtime, call)

        async def fails(pod, *args, **kwargs):
            if getattr(pod, "uid", pod) == uid:
                raise OSError(errno.EMFILE, "Too many open files")
            return await works(pod, *args, **kwargs)

        setattr(node.runtime, call, fails)
        async with node.agent():
            event = reason, f"{prefix}: [Errno 24] Too many open files"
            await node.until(lambda: event in node.events("sick") and node.is_ready("well"))
            setattr(node.runtime, call, works)
            await node.until(lambda: node.is_ready("sick"))
    assert node.starts == {"sick": 1, "well": 1}


@pytest.mark.core
@pytest.mark.parametrize("is_deleted", [False, True])
async def test_a_hook_that_can_never_run_does_not_block_its_pod(tmp_path, monkeypatch, is_deleted):
    monkeypatch.setattr(boundaries, "RESTART_MAX_S", 10 if is_deleted else 0.001)

    async def fails(*_args, **_kwargs):
        raise StartError("ExecError", "exec is not supported")

    async with FakeObjects(ids=SystemIds()) as api:
        node = Node(api, tmp_path, Faults(random.Random(0), 0))
        hooked = container("hooked", "", lifecycle={"postStart": run("post-start")})
        node.run("web", containers=[hooked, container("next", "")])
        node.runtime.exec = fails
        async with node.agent(), asyncio.timeout(10):
            await node.until(lambda: "FailedPostStartHook" in dict(node.events("web")))
            if not is_deleted:
                await node.until(lambda: node.is_ready("web"))
                assert node.pod("web").status.container_statuses[0].state.terminated
            node.delete("web")
            await node.until(lambda: not api.list(Pod) and not node.world.pods)

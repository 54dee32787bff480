"""Restarts of containers and updates of volumes, when what a pod references is unavailable."""

import asyncio
import os
import stat
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest

from pybernetes.api.core_v1 import (
    ConfigMap,
    Node,
    Pod,
    Service,
)
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery.errors import Unavailable
from pybernetes.services.nodeagent.core.pods.environment import NotMounted, References
from pybernetes.services.nodeagent.core.pods.plan import StartContainer
from pybernetes.services.nodeagent.node.runtimes import create_runtime
from pybernetes.services.nodeagent.pods import termination
from pybernetes.services.nodeagent.pods.references import ReferenceReader
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig, SandboxConfig
from pybernetes.services.nodeagent.runtime.sandbox_files import SandboxFiles
from pybernetes.services.nodeagent.volumes.files import unmount_all
from pybernetes.services.nodeagent.volumes.sources import Sources
from pybernetes.services.nodeagent.volumes.tokens import Tokens
from tests.support import one_node
from tests.support.builders import pod_tree
from tests.support.objects import FakeObjects
from tests.support.waiting import eventually


@pytest.fixture(autouse=True)
def unmount(tmp_path):
    """As root, volumes mount a tmpfs, which would keep pytest from removing the directory."""
    yield
    unmount_all(tmp_path / "node")


def pod_with(*names, more=()):
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in names]
    volumes = [*({"name": name, "configMap": {"name": name}} for name in names), *more]
    main = {"name": "main", "image": "app", "volumeMounts": mounts}
    return msgspec.convert(pod_tree(uid="u", containers=[main], volumes=volumes), Pod)


def config_maps(**values):
    return References({name: text and ConfigMap(data={"k": text}) for name, text in values.items()})


async def volumes_of(tmp_path):
    config = one_node.config(tmp_path, "127.99", "fake")
    runtime = await create_runtime(config, SystemClock())
    return one_node.actions(replace(config, runtime="process"), runtime).volumes


async def bind(volumes, pod, references):
    ready = await volumes.set_up(pod, references, "")
    bound = await volumes.bind(pod, pod.spec.containers[0], {}, ready)
    return [each.source for each in bound.mounts]


def texts(directories):
    return [Path(each, "k").read_text() for each in directories]


async def test_a_deleted_config_map_keeps_its_files_and_holds_up_nothing(tmp_path):
    pod = pod_with("a", "b")
    volumes = await volumes_of(tmp_path)
    with pytest.raises(NotMounted, match='"a" not found'):
        await bind(volumes, pod, config_maps(a=None, b="1"))
    directories = await bind(volumes, pod, config_maps(a="1", b="1"))
    volumes = await volumes_of(tmp_path)  # the agent restarts
    await volumes.refresh(pod, config_maps(a=None, b="2"), "")
    assert texts(directories) == ["1", "2"]
    assert texts(await bind(volumes, pod, config_maps(a=None, b="3"))) == ["1", "3"]
    with pytest.raises(NotMounted, match='"c" not found'):  # it was never written
        await bind(volumes, pod_with("a", "b", "c"), config_maps(a="1", b="1", c=None))


async def test_the_umask_hides_neither_volumes_nor_etc_files_from_containers(tmp_path):
    volumes = await volumes_of(tmp_path)
    files = SandboxFiles(tmp_path / "pods")
    before = os.umask(0o077)
    try:
        [directory] = await bind(volumes, pod_with("a"), config_maps(a="1"))
        files.save(SandboxConfig(uid="u", name="", namespace="", hostname="", ip="", hosts="#"))
    finally:
        os.umask(before)
    paths = (Path(directory), files.folder("u") / "hosts")
    assert [stat.S_IMODE(each.stat().st_mode) for each in paths] == [0o777, 0o644]


class Outage(ObjectsClient):
    """A client whose reads can be made to fail."""

    is_down = False

    async def get(self, *args, **kwargs):
        if self.is_down:
            raise Unavailable("the API server is down")
        return await super().get(*args, **kwargs)


async def test_a_container_restarts_while_the_api_server_is_down(tmp_path):
    clock = SystemClock()
    config = one_node.config(tmp_path, "127.99", "fake")
    runtime = await create_runtime(config, clock)
    await runtime.start(lambda _uid: None)
    pod = pod_with("a", more=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}])
    async with FakeObjects(ids=SystemIds()) as api, dial(api.target, None) as channel:
        api.put(ConfigMap, {"metadata": {"name": "a", "namespace": "default"}})
        api.put(Node, {"metadata": {"name": config.node_name}})
        client = Outage(channel, field_manager="test")
        async with asyncio.TaskGroup() as tasks:
            informers = Informers(client, tasks)
            sources = Sources(informers)
            tokens = Tokens(client, clock)
            services = informers.of(Service)
            reader = ReferenceReader(client, services, tokens, sources, {})
            informers.start()
            actions = replace(one_node.actions(config, runtime), references=reader)
            await actions.create_sandbox(pod)
            await actions.start_container(pod, StartContainer("main", 0), "")
            await eventually(lambda: sources.get(ConfigMap, "default", "a")[0])
            client.is_down = True
            runtime.exit("u", "main", 1)
            await actions.start_container(pod, StartContainer("main", 1), "")
            reader.forget("u")
            informers.drop(services)
    assert [each.attempt for each in (await runtime.inspect("u")).running()] == [1]


async def test_a_reboot_is_reported_as_containerd_does(tmp_path):
    config = one_node.config(tmp_path, "127.99", "fake")
    runtime = await create_runtime(config, SystemClock())
    await runtime.start(lambda _uid: None)
    actions = one_node.actions(config, runtime)
    pod = msgspec.convert(pod_tree(uid="u", restartPolicy="Never"), Pod)
    await runtime.create_sandbox(SandboxConfig(uid="u", name="", namespace="", hostname="", ip=""))
    name = pod.spec.containers[0].name
    await runtime.start_container("u", ContainerConfig(name=name, attempt=0, image="app"))
    termination.mark_interrupted(actions.pod_dir(pod), (await actions.observe(pod)).running())
    runtime.exit("u", name, 0)
    run = (await actions.observe(pod)).newest(name)
    assert (run.exit_code, run.reason) == (255, "Unknown")

"""A static pod directory that cannot be watched."""

import asyncio
import errno
import json
from dataclasses import replace

import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.linux.libc import libc
from pybernetes.services.nodeagent.core.node.settings import Settings
from pybernetes.services.nodeagent.node.runtimes import create_runtime
from pybernetes.services.nodeagent.pods.manager import PodManager
from pybernetes.services.nodeagent.pods.static import follow_static
from tests.support import one_node
from tests.support.objects import FakeObjects
from tests.support.pod_bench import container


@pytest.mark.parametrize(("directory", "count"), [(".", 1), ("web.json/impossible", 0)])
async def test_it_is_read_at_each_attempt_to_watch_it(tmp_path, monkeypatch, directory, count):
    def exhausted(_flags):
        raise OSError(errno.EMFILE, "no inotify instance is left")

    monkeypatch.setattr(libc, "inotify_init1", exhausted)
    tree = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}}
    tree["spec"] = {"containers": [container("main", "true")]}
    (tmp_path / "web.json").write_text(json.dumps(tree))
    config = one_node.config(tmp_path, "127.99", "fake")
    config = replace(config, pod_manifest_path=tmp_path / directory)
    seen = []
    with pytest.raises(OSError, match="inotify|Not a directory"):
        await follow_static(config, Settings(), seen.append)
    assert [len(each) for each in seen] == [count]


async def test_the_health_check_fails_if_it_is_never_read(tmp_path, monkeypatch):
    monkeypatch.setattr(f"{PodManager.__module__}.SYNC_LOOP_TIMEOUT_S", 0)
    clock = SystemClock()
    config = one_node.config(tmp_path, "127.99", "fake")
    actions = one_node.actions(config, await create_runtime(config, clock))
    async with FakeObjects(ids=SystemIds()) as api, dial(api.target, None) as channel:
        client = ObjectsClient(channel, field_manager="test")
        async with asyncio.TaskGroup() as tasks:
            others = asyncio.all_tasks()
            informers = Informers(client, tasks)
            manager = PodManager(informers.of(Pod), actions, client, clock, tasks)
            informers.start()
            tasks.create_task(manager.run())
            started = asyncio.all_tasks() - others
            await manager.synced.wait()
            for each in started:
                each.cancel()
    assert manager.fault()

"""What a pod shows when an optional feature fails or is refused, on the fake runtime."""

import asyncio
import json

import pytest

from pybernetes.services.nodeagent.core.pods.resize import DEFERRED, Shortage
from pybernetes.services.nodeagent.runtime.fake import FakeExec
from pybernetes.services.nodeagent.runtime.protocol import StartError
from tests.support.one_worker import one_worker
from tests.support.pod_bench import container


def fail(monkeypatch, runtime, method_name, reason, message):
    """Make a method of the runtime raise StartError."""

    async def failing(*_arguments):
        raise StartError(reason, message)

    monkeypatch.setattr(runtime, method_name, failing)


def resize(node, resources):
    node.change("web", {"spec": {"containers": [{"name": "main", "resources": resources}]}})


async def test_a_failed_resize_gives_one_event_and_is_retried(tmp_path, monkeypatch):
    old, new = ({"limits": {"cpu": each}} for each in ("100m", "200m"))
    async with one_worker(tmp_path) as node:
        node.run("web", containers=[container("main", "", resources=old)])
        await node.start("web")
        fail(monkeypatch, node.runtime, "resize_container", "ResizeError", "no such cgroup")
        resize(node, new)
        await node.updated()
        status = await node.retried()
        assert status.container_statuses[0].resources.limits == old["limits"]
        [message] = await node.messages("ResizeError")
        monkeypatch.undo()
        status = await node.retried()
        assert status.container_statuses[0].resources.limits == new["limits"]
    summary = json.loads(message.removeprefix("Pod resize error: "))
    assert summary["containers"] == [{"name": "main", "resources": new}]
    assert summary["error"] == "no such cgroup"


async def test_a_crash_does_not_give_a_container_its_deferred_resize(tmp_path):
    old, new = ({"requests": {"cpu": each}} for each in ("100m", "900m"))
    async with one_worker(tmp_path) as node:
        node.run("web", containers=[container("main", "", resources=old)], restartPolicy="Always")
        await node.start("web")
        node.worker.shortage = lambda _pod: Shortage(DEFERRED, "no CPU")
        resize(node, new)
        node.worker.update(node.pod("web"))  # the same sync sees the resize and the first crash
        [restarted] = (await node.exit("main", 1)).container_statuses
        [backing_off] = (await node.exit("main", 1)).container_statuses
    assert (restarted.ready, backing_off.state.waiting.reason) == (True, "CrashLoopBackOff")
    for status in (restarted, backing_off):
        assert status.allocated_resources == status.resources.requests == old["requests"]


async def test_an_image_volume_that_cannot_be_pulled_holds_up_only_its_container(
    tmp_path, monkeypatch
):
    async with one_worker(tmp_path) as node:
        fail(monkeypatch, node.runtime, "image_layers", "ErrImagePull", "not found")
        user = container("a", "", volumeMounts=[{"name": "v", "mountPath": "/mnt"}])
        volume = {"name": "v", "image": {"reference": "data:1"}}
        node.run("web", containers=[user, container("b", "")], volumes=[volume])
        await node.start("web")
        await node.watch_until(lambda: "BackOff" in dict(node.events("web")))
        waiting, running = (await node.settled()).container_statuses
        assert (waiting.state.waiting.reason, running.ready) == ("ImagePullBackOff", True)
        assert await node.messages("BackOff") == ['Back-off pulling image "data:1"']
        assert await node.messages("FailedSync") == []


@pytest.mark.parametrize(
    ("text", "optional", "error"),
    [(None, True, "couldn't parse env file"), ("K=''", False, 'key "K" not found in file')],
)
async def test_a_missing_env_file_or_an_empty_value_is_an_error(tmp_path, text, optional, error):
    ref = {"volumeName": "v", "path": "env", "key": "K", "optional": optional}
    main = container("main", "", env=[{"name": "V", "valueFrom": {"fileKeyRef": ref}}])
    async with one_worker(tmp_path) as node:
        node.run("web", containers=[main], volumes=[{"name": "v", "emptyDir": {}}])
        volume = node.actions.pod_dir(node.pod("web")) / "v"
        volume.mkdir(parents=True)
        if text is not None:
            (volume / "env").write_text(text)
        [status] = (await node.start("web")).container_statuses
    assert status.state.waiting.reason == "CreateContainerConfigError"
    assert error in status.state.waiting.message


async def test_a_sleep_hook_ends_with_the_grace_period(tmp_path):
    main = container("main", "", lifecycle={"preStop": {"sleep": {"seconds": 3600}}})
    async with one_worker(tmp_path) as node:
        node.run("web", containers=[main])
        await node.start("web")
        node.delete("web", grace_s=1)
        await node.gone("web")
        assert await node.messages("FailedPreStopHook") == []


async def test_an_exec_probe_that_hangs_fails_at_its_timeout(tmp_path, monkeypatch):
    async with one_worker(tmp_path) as node:
        monkeypatch.setattr(FakeExec, "wait", lambda _self: asyncio.Event().wait())
        probe = {"exec": {"command": ["sleep", "9"]}, "timeoutSeconds": 1}
        node.run("web", containers=[container("main", "", readinessProbe=probe)])
        await node.start("web")
        await node.watch_until(lambda: "Unhealthy" in dict(node.events("web")))
        assert await node.messages("Unhealthy") == [
            'Readiness probe failed: command timed out: "sleep 9" timed out after 1s'
        ]
        assert not node.pod("web").status.container_statuses[0].ready


async def test_a_failed_sandbox_shows_in_the_pods_condition_and_is_retried(tmp_path, monkeypatch):
    def is_ready_to_start(status):
        return {each.type: each.status for each in status.conditions}["PodReadyToStartContainers"]

    async with one_worker(tmp_path) as node:
        fail(monkeypatch, node.runtime, "create_sandbox", "FailedCreatePodSandBox", "no network")
        node.run("web")
        assert is_ready_to_start(await node.start("web")) == "False"
        messages = await node.messages("FailedCreatePodSandBox")
        assert messages == ["Failed to create pod sandbox: no network"]
        monkeypatch.undo()
        assert is_ready_to_start(await node.retried()) == "True"

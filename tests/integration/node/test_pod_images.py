"""Pods that run OCI images from a local registry, without a container engine."""

import base64
import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pybernetes.api.core_v1 import ContainerStatus, Event, Pod
from pybernetes.component.clock import SystemClock
from pybernetes.operations.images.loading import load_image
from pybernetes.pytest import Cluster, Clusters, Pyb
from pybernetes.services.nodeagent.runtime.process.runtime import ProcessRuntime
from pybernetes.services.nodeagent.runtime.protocol import ContainerConfig, SandboxConfig
from tests.support import one_node
from tests.support.image_layers import Entry, Image, busybox, folder, image, layer
from tests.support.image_registry import ImageRegistry

from .test_image_load import docker_archive

pytestmark = [
    pytest.mark.needs("root", "busybox"),
]

USERS = layer(folder("etc"), Entry("etc/passwd", b"web:x:7:8:web:/srv:/bin/sh\n"))


def web_image() -> Image:
    return image(
        busybox(),
        USERS,
        Entrypoint=["sh", "-c"],
        Cmd=["echo $COLOUR $(id -u) $HOME $PWD"],
        Env=["COLOUR=blue", "PATH=/bin"],
        User="web",
        WorkingDir="/work",
    )


@pytest.fixture(scope="module")
def registry() -> Iterator[ImageRegistry]:
    with ImageRegistry() as server:
        server.add("team/app:1", web_image())
        yield server


@pytest.fixture(scope="module")
def pyb_cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(images="auto") as cluster:
        yield cluster


def pod(name: str, image: str, **container: Any) -> dict[str, Any]:
    spec = {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 0,  # PID 1 of a container ignores SIGTERM
        "containers": [{"name": "main", "image": image, **container}],
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def wait_for_exit(pyb: Pyb, name: str) -> ContainerStatus:
    def has_ended(found: Pod | None) -> bool:
        return found is not None and found.status.phase in ("Succeeded", "Failed")

    return pyb.wait(Pod, name, has_ended).status.container_statuses[0]


def waiting_message(pyb: Pyb, name: str, reason: str) -> str:
    """Wait until the container is waiting with `reason`, and return the message."""

    def is_waiting(found: Pod | None) -> bool:
        return any(
            each.state.waiting is not None and each.state.waiting.reason == reason
            for each in (found.status.container_statuses if found else ())
        )

    waiting = pyb.wait(Pod, name, is_waiting).status.container_statuses[0].state.waiting
    assert waiting is not None
    return waiting.message


def events(pyb: Pyb, name: str) -> list[tuple[str, str]]:
    pyb.settle()
    matching = [each for each in pyb.list(Event) if each.involved_object.name == name]
    return [(each.reason, each.message) for each in matching if each.reason != "Scheduled"]


def test_image_config_is_applied_and_the_image_id_is_reported(
    pyb: Pyb, registry: ImageRegistry
) -> None:
    name = f"{registry.host}/team/app:1"
    pyb.apply(pod("one", name), pod("two", name, args=["echo $0 $COLOUR", "two"]))
    status = wait_for_exit(pyb, "one")
    digest = registry.tags["team/app:1"]
    assert (status.image, status.image_id) == (name, f"{registry.host}/team/app@{digest}")
    assert pyb.logs("one") == "blue 7 /srv /work\n"
    assert wait_for_exit(pyb, "two").state.terminated is not None
    assert pyb.logs("two") == "two blue\n"
    messages = dict(events(pyb, "one"))
    assert (
        set(messages) == {"Pulling", "Pulled", "Created", "Started"}
        or "already" in messages["Pulled"]
    )
    assert "machine" not in messages["Created"]
    manifests = [each for each in registry.requests if each.path.endswith("/team/app/manifests/1")]
    assert len(manifests) == 1


def test_loaded_image_is_found_by_its_short_name(pyb: Pyb, tmp_path: Path) -> None:
    assert pyb.cluster.spec is not None
    load_image(
        pyb.cluster.spec, str(docker_archive(tmp_path / "saved", web_image(), "shop:dev")), ""
    )
    pyb.apply(pod("shop", "shop:dev", args=["exec sleep 1000"]))
    pyb.wait(Pod, "shop", "Ready")
    pyb.settle()
    status = pyb.get(Pod, "shop").status.container_statuses[0]
    assert (status.image, status.restart_count) == ("docker.io/library/shop:dev", 0)
    assert status.image_id.startswith("sha256:")


def test_command_found_on_the_host_runs_without_pulling_the_image(pyb: Pyb) -> None:
    pyb.apply(pod("own", "example.invalid/none:1", command=["sh", "-c", "echo here"]))
    assert wait_for_exit(pyb, "own").image == "example.invalid/none:1"
    assert pyb.logs("own") == "here\n"
    assert dict(events(pyb, "own"))["Created"] == (
        'Container created on the host\'s file system, not on image "example.invalid/none:1"'
    )


def test_absolute_command_is_found_on_the_host_despite_a_working_dir(pyb: Pyb) -> None:
    pyb.apply(pod("own", "example.invalid/none:1", command=["/bin/pwd"], workingDir="/usr"))
    wait_for_exit(pyb, "own")
    assert pyb.logs("own") == "/usr\n"


def test_image_pull_secret_grants_access_to_a_private_registry(pyb: Pyb) -> None:
    with ImageRegistry() as private:
        name = private.add("secret/app:1", web_image())
        private.logins = {"ann:secret"}
        private.uses_token_auth = True
        pyb.apply(pod("shut", name))
        assert "denies access to secret/app" in waiting_message(pyb, "shut", "ErrImagePull")
        pyb.delete("pod", "shut")
        auths = {"auths": {private.host: {"username": "ann", "password": "secret"}}}
        data = base64.b64encode(json.dumps(auths).encode()).decode()
        secret = {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": "login"},
            "type": "kubernetes.io/dockerconfigjson",
            "data": {".dockerconfigjson": data},
        }
        authorized = pod("open", name)
        authorized["spec"]["imagePullSecrets"] = [{"name": "login"}, {"name": "missing"}]
        pyb.apply(secret, authorized)
        assert wait_for_exit(pyb, "open").state.terminated is not None
        assert "missing" in dict(events(pyb, "open"))["FailedToRetrieveImagePullSecret"]
        pyb.apply(pod("curious", name), pod("quiet", name, imagePullPolicy="Never"))
        assert "denies access to secret/app" in waiting_message(pyb, "curious", "ErrImagePull")
        assert "not present" in waiting_message(pyb, "quiet", "ErrImageNeverPull")


async def test_image_in_use_by_a_container_is_not_removed(
    tmp_path: Path, registry: ImageRegistry
) -> None:
    settings = replace(one_node.config(tmp_path, "127.201", "process"), images="always")
    runtime = ProcessRuntime(settings, SystemClock())
    await runtime.start(lambda _uid: None)
    sandbox = SandboxConfig(uid="uid", name="pod", namespace="ns", hostname="pod", ip="127.201.1.2")
    await runtime.create_sandbox(sandbox)
    name = f"{registry.host}/team/app:1"
    config = ContainerConfig(name="main", attempt=0, image=name, args=["exec sleep 1000"])
    await runtime.start_container("uid", config)
    (remaining,) = await runtime.images()
    await runtime.remove_image(remaining.id)
    assert await runtime.images() == [remaining]
    await runtime.remove_sandbox("uid")
    await runtime.remove_image(remaining.id)
    assert await runtime.images() == []
    assert list((runtime.image_folder / "layers").iterdir()) == []
    await runtime.close()


def test_image_pull_errors_are_reported_in_status_and_events(
    pyb: Pyb, registry: ImageRegistry
) -> None:
    late = f"{registry.host}/team/late:1"
    pyb.apply(
        pod("late", late),
        pod("never", f"{registry.host}/team/other:1", imagePullPolicy="Never"),
        pod("wrong", "Not/A:name:at:all", envFrom=[{"configMapRef": {"name": "absent"}}]),
    )
    reason = f"{late}: not found at {registry.host}: manifest unknown"
    assert waiting_message(pyb, "late", "ImagePullBackOff").endswith(reason)
    assert "is not present with pull policy of Never" in waiting_message(
        pyb, "never", "ErrImageNeverPull"
    )
    assert "invalid reference format" in waiting_message(pyb, "wrong", "InvalidImageName")
    for name in ("late", "never", "wrong"):
        pyb.delete("pod", name)
    assert ("Failed", f'Failed to pull image "{late}": {reason}') in events(pyb, "late")
    assert ("Failed", "Error: InvalidImageName") in events(pyb, "wrong")


def test_image_volume_is_mounted_read_only(pyb: Pyb, registry: ImageRegistry) -> None:
    name = f"{registry.host}/team/app:1"
    source = {"reference": name, "pullPolicy": "IfNotPresent"}
    mounts = [
        {"name": "files", "mountPath": "/files"},
        {"name": "files", "mountPath": "/part", "subPath": "etc"},
    ]
    script = "cat /part/passwd; ls /files/bin/busybox; touch /files/new || echo fixed"
    manifest = pod("reads", name, args=[script], volumeMounts=mounts)
    manifest["spec"]["volumes"] = [{"name": "files", "image": source}]
    pyb.apply(manifest)
    wait_for_exit(pyb, "reads")
    lines = pyb.logs("reads").splitlines()
    assert lines[:2] == ["web:x:7:8:web:/srv:/bin/sh", "/files/bin/busybox"]
    assert "fixed" in lines

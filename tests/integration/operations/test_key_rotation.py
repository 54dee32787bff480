"""`pybernetes rotate` on one machine, under load."""

import asyncio
import base64
import json
import shutil
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager, suppress
from itertools import count
from pathlib import Path

import pytest

from pybernetes.api.core_v1 import ConfigMap
from pybernetes.client.connect import connect
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.pki import phases, rotation_keys, rotation_state
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.machinery.errors import Unauthorized, Unavailable
from tests.support import token_user
from tests.support.local_cluster import PYBERNETES, LocalCluster, failing, run, running
from tests.support.python_image import provide_python_image
from tests.support.waiting import until

pytestmark = [pytest.mark.invariant, pytest.mark.timeout(300), pytest.mark.needs("kubectl")]

ADMIN = ("ca.crt", "admin.crt", "admin.key")
TOKEN_SECRET = """
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata: {name: robot, annotations: {kubernetes.io/service-account.name: default}}
"""


def rotate(cluster: LocalCluster, *arguments: str) -> str:
    return run(PYBERNETES, "rotate", *arguments, f"--data-dir={cluster.data_dir}")


def rotate_error(cluster: LocalCluster, *arguments: str) -> str:
    return failing("rotate", *arguments, f"--data-dir={cluster.data_dir}")


def status(cluster: LocalCluster, *flags: str) -> str:
    return run(PYBERNETES, "status", f"--data-dir={cluster.data_dir}", *flags)


def is_accepted(cluster: LocalCluster, *credentials: str) -> bool:
    """Return whether the API server authenticates a REST client with these credentials."""
    command = ["kubectl", "--kubeconfig=/dev/null", "get", "--raw=/api", *credentials]
    command += [f"--server=https://127.0.0.1:{cluster.api_port}"]
    command += [f"--certificate-authority={cluster.spec.pki / 'ca.crt'}"]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 0 or "You must be logged in" in result.stderr, result.stderr
    return result.returncode == 0


def secret_data(cluster: LocalCluster, key: str) -> str:
    data = cluster.kubectl_json("get", "secret", "robot").get("data", {})
    return base64.b64decode(data.get(key, "")).decode()


def configmap_value(cluster: LocalCluster, namespace: str, name: str, key: str) -> str:
    return cluster.kubectl_json("get", "configmap", "-n", namespace, name)["data"][key]


async def write(client: ObjectsClient, name: str) -> None:
    await client.create(ConfigMap, {"metadata": {"name": name}}, "default")
    for number in count():
        await client.patch(ConfigMap, name, {"data": {"count": str(number)}}, "default")
        await asyncio.sleep(0.05)


async def watch(client: ObjectsClient, counts: list[int]) -> None:
    """Collect the counts that the pod writes, resuming the watch from its last resourceVersion."""
    version = (await client.list(ConfigMap, "default")).resource_version
    while True:
        selector = "metadata.name=user"
        events = client.watch(
            ConfigMap, "default", resource_version=version, field_selector=selector, bookmarks=False
        )
        with suppress(Unavailable):
            async with aclosing(events):
                async for event in events:
                    version = event.object.metadata.resource_version
                    counts.append(int(event.object.data["count"]))


@asynccontextmanager
async def under_load(cluster: LocalCluster) -> AsyncIterator[Callable[..., Awaitable[str]]]:
    """Fail if a write fails or the watch misses one. Yield a function that runs `rotate`."""
    counts: list[int] = []
    tls = TlsFiles(*(cluster.spec.pki / name for name in ADMIN))
    async with dial(f"127.0.0.1:{cluster.api_port}", tls) as channel, asyncio.TaskGroup() as tasks:
        client = ObjectsClient(channel, field_manager="test")
        load = [tasks.create_task(write(client, name)) for name in ("a", "b")]
        load.append(tasks.create_task(watch(client, counts)))
        yield lambda *arguments: asyncio.to_thread(rotate, cluster, *arguments)
        count_before = len(counts)
        await asyncio.to_thread(until, lambda: len(counts) > count_before + 3)
        for task in load:
            task.cancel()
    assert counts == list(range(counts[0], counts[-1] + 1))


def check_between_the_commands(cluster: LocalCluster, old: Path, old_token: str) -> None:
    pki = cluster.spec.pki
    run("kubectl", f"--kubeconfig={old / 'kubeconfig'}", "get", "nodes")
    assert is_accepted(cluster, f"--token={old_token}")
    assert secret_data(cluster, "token") != old_token
    assert (pki / "admin.key").read_bytes() != (old / "admin.key").read_bytes()
    assert len(json.loads(cluster.kubectl("get", "--raw=/openid/v1/jwks"))["keys"]) == 2
    assert "Rotating ca, store-ca, service-account-key" in status(cluster)
    assert "read ca.crt only once: default/user" in rotate_error(cluster, "finish")
    shutil.copy(cluster.kubeconfig, old / "handed-out")


def check_afterwards(cluster: LocalCluster, old: Path, old_token: str) -> None:
    ca = (cluster.spec.pki / "ca.crt").read_text()
    assert len(phases.blocks(ca)) == 1
    assert ca != (old / "ca.crt").read_text()
    run("kubectl", f"--kubeconfig={old / 'handed-out'}", "get", "nodes")
    assert not is_accepted(cluster, f"--token={old_token}")
    certificate = (f"--client-certificate={old / 'admin.crt'}", f"--client-key={old / 'admin.key'}")
    assert not is_accepted(cluster, *certificate)
    assert is_accepted(cluster, f"--token={secret_data(cluster, 'token')}")
    until(lambda: secret_data(cluster, "ca.crt") == ca)
    until(lambda: configmap_value(cluster, "default", "kube-root-ca.crt", "ca.crt") == ca)
    trust = ("kube-system", "extension-apiserver-authentication", "client-ca-file")
    assert configmap_value(cluster, *trust) == ca
    assert len(json.loads(cluster.kubectl("get", "--raw=/openid/v1/jwks"))["keys"]) == 1
    assert cluster.kubectl("logs", "user") == ""
    (container,) = cluster.kubectl_json("get", "pod", "user")["status"]["containerStatuses"]
    assert container["restartCount"] == 0
    report = json.loads(status(cluster, "--json"))
    assert report["rotation"] == {}
    assert {each["restarts"] for each in report["processes"]} == {0}


@pytest.mark.needs("root")
@pytest.mark.parametrize("transport", ["h2", pytest.param("grpcio", marks=pytest.mark.long)])
async def test_no_request_fails_and_old_credentials_are_refused_afterwards(
    transport: str, tmp_path: Path
) -> None:
    with running(LocalCluster(tmp_path / "c", stores=3, transport=transport)) as cluster:
        cluster.kubectl("apply", "-f-", stdin=TOKEN_SECRET)
        provide_python_image(cluster)
        cluster.kubectl("apply", "-f-", stdin=token_user.manifest("user", "node-1"))
        until(lambda: configmap_value(cluster, "default", "user", "count") != "0")
        old_token = secret_data(cluster, "token")
        old = tmp_path / "old"
        shutil.copytree(cluster.spec.pki, old)
        shutil.copy(cluster.kubeconfig, old)
        async with connect(old / "kubeconfig") as old_client:
            version = (await old_client.list(ConfigMap, "kube-public")).resource_version
            events = old_client.watch(ConfigMap, "kube-public", resource_version=version)
            async with under_load(cluster) as run_rotate, aclosing(events):
                assert "default/robot" in await run_rotate("start")
                await anext(events)  # kube-root-ca.crt has changed
                await asyncio.to_thread(check_between_the_commands, cluster, old, old_token)
                await run_rotate("finish", "--force")
                with pytest.raises(Unavailable):
                    _ = [each async for each in events]
        stale = TlsFiles(cluster.spec.pki / "ca.crt", old / "admin.crt", old / "admin.key")
        async with dial(f"127.0.0.1:{cluster.api_port}", stale) as channel:
            with pytest.raises(Unauthorized):
                await ObjectsClient(channel, field_manager="test").list(ConfigMap)
        check_afterwards(cluster, old, old_token)


def test_an_interrupted_rotation_survives_a_backup_and_a_restore(tmp_path: Path) -> None:
    archive = tmp_path / "backup.tar.gz"
    with running(LocalCluster(tmp_path / "c")) as cluster:
        assert "no rotation is in progress" in rotate_error(cluster, "finish")
        spec = cluster.spec
        old = shutil.copy(cluster.kubeconfig, tmp_path / "old")
        first = rotation_keys.begin(spec, rotation_state.with_files(spec), ("ca",))
        rotation_state.save(spec, first)  # simulate a crash after only one of the files was written
        (spec.pki / "ca.key").write_text(first.files["ca.key"])
        run(PYBERNETES, "backup", archive, f"--data-dir={cluster.data_dir}")
    try:
        run(PYBERNETES, "restore", archive, f"--data-dir={cluster.data_dir}")
        assert json.loads(status(cluster, "--json"))["rotation"]["phase"] == "trust"
        assert "run `pybernetes rotate start --data-dir " in rotate_error(cluster, "finish")
        assert "finish the current rotation" in rotate_error(cluster, "start", "--only=store-ca")
        token_key = (spec.pki / "sa.key").read_text()
        rotate(cluster, "start")
        run("kubectl", f"--kubeconfig={old}", "get", "nodes")
        rotate(cluster, "finish")
        assert (spec.pki / "ca.crt").read_text() == phases.blocks(first.files["ca.crt"])[1]
        assert (spec.pki / "sa.key").read_text() == token_key
        cluster.kubectl("get", "nodes")
    finally:
        cluster.down()

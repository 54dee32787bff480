"""StorageVersionMigrations rewrite what the store holds."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import orjson
import pytest

from pybernetes.cluster.pki import issuer
from pybernetes.machinery import conditions
from pybernetes.services.apiserver.storage.etcd import Etcd, KeyValue
from pybernetes.services.controller.app import start
from pybernetes.services.controller.config import Config
from pybernetes.services.controller.loops.storage import rewriting
from tests.support.apiserver_process import ApiServerProcess
from tests.support.waiting import eventually

from .test_encryption_at_rest import configure

pytestmark = [pytest.mark.core, pytest.mark.invariant]

MIGRATIONS = "/apis/storagemigration.k8s.io/v1/storageversionmigrations"
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
MERGE = {"Content-Type": "application/merge-patch+json"}
RELEASE = "--emulated-version=1.37"
SUCCEEDED = {"Succeeded": "Migration completed"}


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ApiServerProcess]:
    process = ApiServerProcess(tmp_path, "pybernetes", flags=(RELEASE,))
    with process.running():
        yield process


class _Stop(Exception):
    pass


@asynccontextmanager
async def migrator(server: ApiServerProcess) -> AsyncIterator[None]:
    """Run the controller with the controller manager's identity; it is cancelled at the end."""
    name = "system:kube-controller-manager"
    files = issuer.issue(issuer.make_ca(server.pki), name, (), ("127.0.0.1",), server.pki)
    config = Config(
        listen="127.0.0.1:0",
        apiserver=f"127.0.0.1:{server.grpc_port}",
        leader_elect=False,
        controllers=("storage-version-migrator",),
        emulated_version="1.37",
        tls_ca=files.ca,
        tls_cert=files.cert,
        tls_key=files.key,
    )
    try:
        async with AsyncExitStack() as resources, asyncio.TaskGroup() as tasks:
            service = await start(config, tasks, resources)
            yield
            await service.drain()
            raise _Stop
    except* _Stop:
        pass


def write(server: ApiServerProcess, path: str, body: Any, method: str = "POST") -> Any:
    status, result = server.request(method, path, body, headers=MERGE if method == "PATCH" else {})
    assert status in (200, 201), result
    return result


def migrate(server: ApiServerProcess, resource: str, group: str = "") -> None:
    spec = {"resource": {"group": group, "resource": resource}}
    write(server, MIGRATIONS, {"metadata": {"name": resource}, "spec": spec})


def reported(server: ApiServerProcess, name: str) -> dict[str, str]:
    conditions = server.request("GET", f"{MIGRATIONS}/{name}")[1]["status"].get("conditions", ())
    return {each["type"]: each["message"] for each in conditions if each["status"] == "True"}


async def stored(server: ApiServerProcess, directory: str) -> list[KeyValue]:
    etcd = Etcd([f"127.0.0.1:{server.store_port}"], None)
    try:
        return (await etcd.range(f"/registry/{directory}/", f"/registry/{directory}0")).items
    finally:
        await etcd.close()


def versions(storage: str) -> list[Any]:
    schema = {"openAPIV3Schema": {"type": "object"}}
    return [
        {"name": name, "served": True, "storage": name == storage, "schema": schema}
        for name in ("v1", "v2")
    ]


async def test_custom_resources_are_rewritten_once_across_a_restart(
    server: ApiServerProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(rewriting, "PAGE_OBJECTS", 3)
    crd = f"{CRDS}/widgets.example.com"
    names = {"plural": "widgets", "kind": "Widget"}
    spec = {"group": "example.com", "scope": "Cluster", "names": names, "versions": versions("v1")}
    write(server, CRDS, {"metadata": {"name": "widgets.example.com"}, "spec": spec})
    widgets = "/apis/example.com/v1/widgets"
    await eventually(lambda: server.request("GET", widgets)[0], 200)
    for number in range(90):
        head = {"apiVersion": "example.com/v1", "kind": "Widget"}
        write(server, widgets, head | {"metadata": {"name": f"w{number}"}})
    write(server, crd, {"spec": {"versions": versions("v2")}}, "PATCH")
    migrate(server, "widgets", "example.com")
    async with migrator(server):
        await eventually(lambda: "/90 objects not yet" in str(reported(server, "widgets")))
    early = {
        each.key: each.revision
        for each in await stored(server, "example.com/widgets")
        if b'.com/v2"' in each.value
    }
    async with migrator(server):
        await eventually(lambda: reported(server, "widgets"), SUCCEEDED)
    records = await stored(server, "example.com/widgets")
    assert [orjson.loads(each.value)["apiVersion"] for each in records] == ["example.com/v2"] * 90
    assert early.items() <= {(each.key, each.revision) for each in records}
    status = server.request("GET", crd)[1]["status"]
    assert status["storedVersions"] == ["v2"]
    assert (
        conditions.get(status["conditions"], "StorageMigrating")["reason"] == "MigrationSucceeded"
    )
    write(server, crd, {"spec": {"versions": versions("v2")[1:]}}, "PATCH")


async def test_secrets_are_encrypted_with_the_new_key(
    server: ApiServerProcess, tmp_path: Path
) -> None:
    def restart_with(*keys: str) -> None:
        server.stop("apiserver")
        server.flags = (RELEASE, f"--encryption-provider-config={configure(tmp_path, *keys)}")
        server.start_apiserver()

    secrets = "/api/v1/namespaces/default/secrets"
    largest = {"a": "x" * 2**20}
    write(server, secrets, {"metadata": {"name": "plain"}})
    restart_with("k1")
    write(server, secrets, {"metadata": {"name": "old"}, "stringData": largest, "immutable": True})
    restart_with("k2", "k1")
    migrate(server, "secrets")
    migrate(server, "tokenreviews", "authentication.k8s.io")
    async with migrator(server):
        await eventually(lambda: reported(server, "secrets"), SUCCEEDED)
        assert await eventually(lambda: reported(server, "tokenreviews").get("Failed")) == (
            'resource "authentication.k8s.io/v1, Resource=tokenreviews" does not support '
            "discovery operations: [update patch list]"
        )
    prefixes = [each.value[:21] for each in await stored(server, "secrets")]
    assert prefixes == [b"k8s:enc:aesgcm:v1:k2:"] * 2

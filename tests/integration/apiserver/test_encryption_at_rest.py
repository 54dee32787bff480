"""Secrets are encrypted in the store, and stay readable during key rotation."""

import base64
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import yaml

from pybernetes.services.apiserver.storage.etcd import Etcd
from tests.support.apiserver_process import ApiServerProcess
from tests.support.waiting import until

pytestmark = pytest.mark.core

PATH = "/api/v1/namespaces/default/secrets"


def configure(directory: Path, *keys: str) -> Path:
    """Write an EncryptionConfiguration that encrypts with the first key and decrypts with all."""
    key_entries = [
        {"name": key, "secret": base64.b64encode(key.encode() * 16).decode()} for key in keys
    ]
    tree = {
        "kind": "EncryptionConfiguration",
        "apiVersion": "apiserver.config.k8s.io/v1",
        "resources": [
            {
                "resources": ["secrets"],
                "providers": [{"aesgcm": {"keys": key_entries}}, {"identity": {}}],
            }
        ],
    }
    file = directory / "encryption.yaml"
    file.write_text(yaml.safe_dump(tree))
    return file


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ApiServerProcess]:
    process = ApiServerProcess(tmp_path, "pybernetes")
    with process.running():
        yield process


async def stored_value(server: ApiServerProcess, name: str) -> bytes:
    """Return a Secret's raw value in the store."""
    etcd = Etcd([f"127.0.0.1:{server.store_port}"], None)
    try:
        record = await etcd.get(f"/registry/secrets/default/{name}")
    finally:
        await etcd.close()
    assert record is not None
    return record.value


async def test_secrets_are_encrypted_and_keys_rotated(
    server: ApiServerProcess, tmp_path: Path
) -> None:
    server.kubectl("create", "secret", "generic", "old", "--from-literal=a=b")
    assert (await stored_value(server, "old")).startswith(b"{")
    server.stop("apiserver")
    server.flags = (
        f"--encryption-provider-config={configure(tmp_path, 'k1')}",
        "--encryption-provider-config-automatic-reload",
    )
    server.start_apiserver()

    server.kubectl("create", "secret", "generic", "new", "--from-literal=a=b")
    assert (await stored_value(server, "new")).startswith(b"k8s:enc:aesgcm:v1:k1:")
    for name in ("old", "new"):
        assert server.request("GET", f"{PATH}/{name}")[1]["data"] == {"a": "Yg=="}

    configure(tmp_path, "k2", "k1")
    deadline = time.monotonic() + 30
    while not (await stored_value(server, "new")).startswith(b"k8s:enc:aesgcm:v1:k2:"):
        assert time.monotonic() < deadline  # the file is polled once per second
        secrets = server.kubectl("get", "secrets", "-o", "json")
        server.kubectl("replace", "-f", "-", stdin=secrets)
    assert (await stored_value(server, "old")).startswith(b"k8s:enc:aesgcm:v1:k2:")
    server.kill("apiserver")
    server.start_apiserver()
    assert len(server.request("GET", PATH)[1]["items"]) == 2


def test_an_absent_kms_plugin_fails_readiness_but_not_liveness(tmp_path: Path) -> None:
    kms = {"apiVersion": "v2", "name": "it", "endpoint": f"unix://{tmp_path}/absent.sock"}
    configuration = {
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [{"kms": kms}]}],
    }
    file = tmp_path / "encryption.yaml"
    file.write_text(yaml.safe_dump(configuration))
    server = ApiServerProcess(
        tmp_path, "pybernetes", flags=(f"--encryption-provider-config={file}",)
    )

    def failed_checks(path: str) -> list[str]:
        with closing(server.connect()) as connection:
            connection.request("GET", path)
            lines = connection.getresponse().read().decode().splitlines()
        return [line.split()[0] for line in lines if line.startswith("[-]")]

    with server.running():
        until(lambda: failed_checks("/readyz"), ["[-]kms-providers"])
        assert (failed_checks("/healthz"), failed_checks("/livez")) == (["[-]kms-providers"], [])
        secret = {"metadata": {"name": "a"}}
        assert server.request("POST", "/api/v1/namespaces/default/secrets", secret)[0] == 500

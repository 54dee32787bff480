"""Pulling from Debian's docker-registry an image that Docker has pushed."""

import asyncio
import socket
import subprocess
import uuid
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from pybernetes.engine.core.logins import Login
from pybernetes.engine.core.manifests import ImageError
from pybernetes.engine.core.references import parse
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.images.pull import Puller
from pybernetes.engine.images.store import UnpackingStore
from pybernetes.testing.ports import free_port
from tests.support.image_layers import Entry, folder, layer
from tests.support.waiting import until

SETTINGS = """
version: 0.1
log: {{accesslog: {{disabled: true}}, level: error}}
storage: {{filesystem: {{rootdirectory: {directory}/blobs}}}}
http: {{addr: "127.0.0.1:{port}"}}
auth: {{htpasswd: {{realm: test, path: {directory}/users}}}}
"""
USERS = "ann:$2b$04$E7S4B8TbrlKiREJACnCaHOZkBiWwhq88yqWTVjeXV0ODq8rtzibze\n"
"""The password is `secret`."""

pytestmark = [
    pytest.mark.docker,
    pytest.mark.needs("root", "docker-registry"),
]


@asynccontextmanager
async def registry(directory: Path) -> AsyncIterator[str]:
    """Run a registry with one user and yield its address."""
    port = free_port()
    (directory / "users").write_text(USERS)
    (directory / "config.yml").write_text(SETTINGS.format(directory=directory, port=port))
    command = ("docker-registry", "serve", directory / "config.yml")
    process = await asyncio.create_subprocess_exec(*command)
    try:
        until(lambda: socket.create_connection(("127.0.0.1", port)), ignoring=(OSError,)).close()
        yield f"127.0.0.1:{port}"
    finally:
        process.terminate()
        await process.wait()


async def test_image_pushed_by_docker_is_pulled_with_basic_auth(tmp_path: Path) -> None:
    store = UnpackingStore(tmp_path / "images", REAL_OWNERS)
    store.open()
    content = layer(folder("srv", 0o1777), Entry("srv/motd", b"hello", mode=0o4711, owner=5))
    docker = ("docker", "--config", str(tmp_path / "docker"))
    async with registry(tmp_path) as host:
        name = f"{host}/team/{uuid.uuid4().hex}:1"
        login = (*docker, "login", "--username=ann", "--password-stdin", host)
        subprocess.run(login, input=b"secret", check=True, capture_output=True)
        import_command = (*docker, "import", "--change", 'CMD ["run"]', "-", name)
        subprocess.run(import_command, input=content, check=True, capture_output=True)
        try:
            push = (*docker, "push", "--quiet", name)
            await asyncio.to_thread(subprocess.run, push, check=True, capture_output=True)
        finally:
            subprocess.run((*docker, "image", "rm", name), check=True, capture_output=True)
        puller = Puller(store, "x86_64")
        with pytest.raises(ImageError, match="denies access to team/.*authentication required"):
            await puller.pull(parse(name), ())
        pulled = await puller.pull(parse(name), [Login("ann", "wrong"), Login("ann", "secret")])
        assert await puller.pull(parse(name), [Login("ann", "secret")]) == pulled
    motd = store.layer(pulled.layers[0]) / "srv" / "motd"
    assert (motd.read_text(), oct(motd.stat().st_mode), motd.stat().st_uid) == (
        "hello",
        "0o104711",
        5,
    )
    assert pulled.configuration.command == ("run",)

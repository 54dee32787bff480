"""A shim on image layers: the overlay root filesystem and user lookup in the image."""

import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from pybernetes.engine import client
from pybernetes.engine.client import Engine, shims
from pybernetes.engine.core.manifests import LAYERS_MAX
from pybernetes.engine.shim.protocol import RUN, SERVE
from pybernetes.engine.spec import ROOT, Spec, StartError
from pybernetes.linux.pids import wait_until_gone

BUSYBOX = shutil.which("busybox")
PRINT_IDENTITY = "id -u; id -g; id -G; echo $HOME; cat /etc/motd; cat /etc/hosts; ls /hidden; pwd"

pytestmark = [
    pytest.mark.needs("root", "busybox"),
]


@pytest.fixture
def layers(tmp_path: Path) -> list[str]:
    """Two layers: busybox, and an upper layer with a whiteout and a symlink that points outside the
    image.
    """
    lower = tmp_path / "layers" / "lower"
    upper = tmp_path / "layers" / "upper"
    (lower / "bin").mkdir(parents=True)
    shutil.copy(str(BUSYBOX), lower / "bin" / "busybox")
    for name in ("sh", "id", "cat", "ls", "pwd"):
        (lower / "bin" / name).symlink_to("busybox")
    (lower / "hidden").mkdir()
    (lower / "hidden" / "file").touch()
    (upper / "hidden").mkdir(parents=True)
    os.mknod(upper / "hidden" / "file", 0o020000, 0)
    (upper / "etc").mkdir()
    (upper / "etc" / "motd").write_text("welcome\n")
    (upper / "etc" / "hosts").symlink_to(tmp_path / "outside")
    (upper / "etc" / "passwd").write_text("root:x:0:0::/root:/bin/sh\nweb:x:33:44::/srv:/bin/sh\n")
    (upper / "etc" / "group").write_text("web:x:44:\nlogs:x:55:other,web\n")
    (tmp_path / "outside").write_text("the node's own\n")
    return [str(upper), str(lower)]


@pytest.fixture
async def server(tmp_path: Path) -> AsyncIterator[Engine]:
    """A shim server without a node agent."""
    shim_server = Engine(tmp_path)
    yield shim_server
    await shim_server.close()


def spec_of(layers: list[str]) -> Spec:
    argv = ["sh", "-c", PRINT_IDENTITY]
    files = {"/etc/hosts": "127.0.0.1 localhost\n"}
    return Spec(
        ROOT, argv=argv, env={"PATH": "/bin"}, working_dir="/srv/www", files=files, layers=layers
    )


async def run(server: Engine, directory: Path, layers: list[str], **more: object):
    """Run a container to completion and return its log lines and exit status."""
    container = await server.create(directory, spec_of(layers)._replace(**more))
    await server.start(container)
    await wait_until_gone(container.started().shim)
    lines = [line.split(" ", 3)[3] for line in container.log.read_text().splitlines()]
    return lines, container.exited()


async def test_layers_form_one_root_and_users_are_resolved_in_the_image(
    tmp_path: Path, server: Engine, layers: list[str]
) -> None:
    rest = ["welcome", "127.0.0.1 localhost", "/srv/www"]
    cases: list[tuple[dict[str, object], list[str]]] = [
        ({"user": "web"}, ["33", "44", "44 55", "/srv"]),
        ({"user": "7:logs"}, ["7", "55", "55", "/"]),
        ({"user": "web", "uid": 9}, ["9", "0", "0", "/"]),
        ({"uid": 33, "groups": [7]}, ["33", "44", "44 7 55", "/srv"]),
        ({"uid": 33, "groups": [7], "strict_groups": True}, ["33", "44", "44 7", "/srv"]),
    ]
    for number, (user_spec, expected) in enumerate(cases):
        lines, _ = await run(server, tmp_path / str(number), layers, **user_spec)
        assert lines == [*expected, *rest]
    assert (tmp_path / "outside").read_text() == "the node's own\n"


async def test_an_image_may_have_127_layers_with_long_names(tmp_path, server, layers) -> None:
    above = [tmp_path / "layers" / f"{n:024x}-owners-65535-65535" for n in range(LAYERS_MAX - 2)]
    for each in above:
        each.mkdir()
        (each / each.name).touch()
    argv = ["sh", "-c", "set -- /*-owners-*; echo $#; cat /etc/motd"]
    lines, _ = await run(server, tmp_path / "a,b:c", [*map(str, above), *layers], argv=argv)
    assert lines == [str(len(above)), "welcome"]


async def test_container_stuck_in_startup_is_killed_with_its_shim(
    tmp_path, server, layers, monkeypatch
) -> None:
    monkeypatch.setattr(client, "START_TIMEOUT_S", 0.5)
    os.mkfifo(tmp_path / "blocks")
    with pytest.raises(StartError, match="did not start in time"):
        await run(server, tmp_path / "0", layers, netns=str(tmp_path / "blocks"))
    assert (list(shims(tmp_path, RUN)), (tmp_path / "0").exists()) == ([], False)


async def test_shim_server_executable_is_on_a_read_only_mount(
    tmp_path: Path, server: Engine, layers: list[str]
) -> None:
    await run(server, tmp_path / "0", layers)  # starts the shim server
    (server_pid,) = [pid for pid, _ in shims(tmp_path, SERVE)]
    assert os.statvfs(f"/proc/{server_pid}/exe").f_flag & os.ST_RDONLY


async def test_container_joins_its_cgroups_and_oom_kills_are_reported(
    tmp_path: Path, server: Engine, layers: list[str]
) -> None:
    procs = tmp_path / "cgroup.procs"
    events = tmp_path / "memory.events"
    procs.touch()
    events.write_text("oom 1\noom_kill 1\n")
    _, exit_status = await run(
        server, tmp_path / "0", layers, cgroups=[str(procs)], oom=str(events)
    )
    assert procs.read_text() == "0"
    assert exit_status.oom_killed is True

"""Rootless containers of the process runtime, isolated by user namespaces."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.quick

SCRIPT = """
import asyncio, json, pathlib, sys, tempfile
from pybernetes.services.nodeagent.core.pods.security import RUNTIME_DEFAULT, Security
from pybernetes.services.nodeagent.runtime.protocol import BoundMount, StartError
from tests.support.runtime_bench import running

COMMAND = "id -u; id -g; cat /etc/ssl/own/word; (echo x > /etc/ssl/own/new) 2>&1; ls -d /proc/1"

async def main(directory):
    volume = directory / "volume"
    volume.mkdir()
    (volume / "word").write_text("hello\\n")
    async with running("plain", directory) as bench:
        await bench.sandbox()
        plain = await bench.run("echo x > /tmp/written-by-a-pod; id -u")
        assert not pathlib.Path("/tmp/written-by-a-pod").exists()
        read_only = [BoundMount(str(volume), "/etc/ssl/own", read_only=True)]
        restricted = Security(seccomp=RUNTIME_DEFAULT, read_only_root=True)
        as_root = await bench.run(COMMAND, mounts=[BoundMount(str(volume), "/etc/ssl/own")])
        await bench.start_until_output(
            "echo ready; exec sleep 100", mounts=read_only, user=1000, group=7, security=restricted
        )
        command = await bench.command(COMMAND)
        try:
            await bench.run("true", security=Security(privileged=True))
        except StartError as error:
            refused = str(error)
        print(json.dumps([plain, as_root, command, refused]))

with tempfile.TemporaryDirectory() as name:
    asyncio.run(main(pathlib.Path(name)))
"""
SWITCH_USER_SCRIPT = """
import asyncio, json, pathlib, shutil, sys, tempfile
from pybernetes.linux.pids import wait_until_gone
from pybernetes.engine.client import Engine
from pybernetes.engine.spec import USER, Spec

async def main(directory):
    layer, run = directory / "layers" / "only", directory / "run"
    for each in (layer / "bin", layer / "etc"):
        each.mkdir(parents=True)
    shutil.copy(shutil.which("busybox"), layer / "bin" / "busybox")
    for name in ("sh", "id", "su", "touch", "chown", "stat"):
        (layer / "bin" / name).symlink_to("busybox")
    (layer / "etc" / "passwd").write_text("root:x:0:0::/:/bin/sh\\nweb:x:101:101::/:/bin/sh\\n")
    script = "id -u; touch /new; chown 101:101 /new; stat -c %u:%g /new; su web -c 'id -u'"
    spec = Spec(USER, argv=["sh", "-c", script], env={"PATH": "/bin"}, layers=[str(layer)])
    server = Engine(directory)
    await server.start(container := await server.create(run, spec))
    await wait_until_gone(container.started().shim)
    await server.close()
    print((run / "log").read_text())

with tempfile.TemporaryDirectory() as name:
    asyncio.run(main(pathlib.Path(name)))
"""
NOBODY = 65534


def as_non_root() -> tuple[str, ...]:
    """Return the command prefix that runs a program as a non-root user."""
    if os.getuid() != 0:
        return ()
    options = (f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", "--inh-caps=-all")
    return ("setpriv", *options)


@pytest.mark.needs("setpriv")
def test_rootless_containers_support_volumes_and_run_as_user() -> None:
    returncode = subprocess.run(
        [*as_non_root(), "unshare", "--user", "true"], check=False
    ).returncode
    if returncode != 0:
        pytest.skip("unprivileged user namespaces are not available")
    if subprocess.run([*as_non_root(), "test", "-r", __file__], check=False).returncode != 0:
        pytest.skip("a non-root user cannot read the tests")
    environment = {**os.environ, "HOME": "/", "TMPDIR": "/tmp"}
    run = subprocess.run(
        [*as_non_root(), sys.executable, "-c", SCRIPT],
        capture_output=True,
        text=True,
        check=False,
        env=environment,
        timeout=60,
    )
    assert run.returncode == 0, run.stderr
    plain, as_root, command, error = json.loads(run.stdout)
    assert error.startswith("privileged is not supported on a rootless node, because")
    assert plain == ["0"]
    assert as_root == ["0", "0", "hello", "/proc/1"]
    error = command.pop(3)
    assert "Read-only file system" in error
    assert command == ["1000", "7", "hello", "/proc/1"]


@pytest.mark.needs("root", "newuidmap")
def test_image_processes_can_switch_to_subordinate_uids(tmp_path: Path) -> None:
    subid_file = tmp_path / "apart"
    subid_file.write_text(f"{NOBODY}:200000:65536\n")
    bind = "".join(f"mount --bind {subid_file} /etc/{each} && " for each in ("subuid", "subgid"))
    command = ["unshare", "--mount", "sh", "-c", f'{bind} exec "$@"', "sh", *as_non_root()]
    environment = {**os.environ, "HOME": "/", "TMPDIR": "/tmp"}
    run = subprocess.run(
        [*command, sys.executable, "-c", SWITCH_USER_SCRIPT],
        capture_output=True,
        text=True,
        check=False,
        env=environment,
        timeout=60,
    )
    assert run.returncode == 0, run.stderr
    lines = [line.split(" ", 3)[3] for line in run.stdout.splitlines() if line]
    assert lines == ["0", "101:101", "101"]


@pytest.mark.needs("root", "setpriv")
def test_memory_of_a_process_that_cannot_be_traced_is_measured() -> None:
    if subprocess.run([*as_non_root(), "test", "-r", __file__], check=False).returncode != 0:
        pytest.skip("a non-root user cannot read the tests")
    meter = "from pybernetes.services.nodeagent.node import meter"
    program = f"{meter}; print(meter._memory_bytes({os.getpid()}))"
    assert int(subprocess.check_output([*as_non_root(), sys.executable, "-c", program])) > 1 << 20

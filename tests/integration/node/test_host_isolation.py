"""A container on the host filesystem can run the developer's programs but cannot read secrets."""

import asyncio
import json
import os
import shutil
import subprocess
import sys
import tempfile
import venv
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from pybernetes.services.nodeagent.core.pods.security import Security
from pybernetes.services.nodeagent.host import private_dirs
from pybernetes.services.nodeagent.runtime.protocol import BoundMount, StartError
from tests.support.rootless_user import rootless_user
from tests.support.runtime_bench import running
from tests.support.unprivileged import IMITATED

from .test_rootless_runtime import as_non_root

WAIT = "echo ready; exec sleep 1000"
ON_OVERLAY = """
mount -t tmpfs top "$0"; cd "$0"; mkdir upper work root
mount -t overlay root -o xino=on,lowerdir=/,upperdir=upper,workdir=work root
for each in proc sys dev; do mount --rbind /$each root/$each; done
cd root; mkdir old; PATH=$PATH:/usr/sbin pivot_root . old; umount --lazy /old; exec "$@"
"""


def write(path: Path, text: str = "secret") -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"{text}\n")
    return path


def cluster(directory: Path) -> Path:
    """Create a data directory as `pybernetes up` does and return the path of its CA key."""
    directory.mkdir(parents=True, mode=0o700)
    key = write(directory / "pki" / "ca.key")
    private_dirs.register(directory)
    return key


async def observe(kind: str, top: Path, *, has_volume: bool) -> dict[str, Any]:
    """Run a script from a checkout in HOME with a virtualenv in /tmp; try to read secrets."""
    home = Path(os.environ["HOME"])
    project = home / "shop"
    write(project / "greeting.py", "TEXT = 'hello'")
    script = write(project / "app.py", "import greeting, sys; print(greeting.TEXT, sys.prefix)")
    venv.create(top / "venv", symlinks=True)
    secrets = {
        "own": cluster(top / "own"),
        "own-node": write(top / "own/nodes/node/volumes/other-pod/token"),
        "other": cluster(top / "elsewhere/other"),
        "in-project": cluster(project / ".pybernetes"),
        "private-in-project": write(project / "deploy/.env"),
        "document": write(home / "Downloads/key.json"),
        "kube": write(home / ".kube/config"),
        "ssh": write(home / ".ssh/id_ed25519"),
    }
    secrets["private-in-project"].chmod(0o600)
    (top / "volume").mkdir()
    mounts = [BoundMount(str(top / "volume"), "/mnt")] if has_volume else []
    async with running(kind, top / "own/nodes") as bench:
        await bench.sandbox()
        output = await bench.run(f"{top}/venv/bin/python {script} 2>&1", mounts=mounts)
        await bench.start_until_output(WAIT, name="neighbour", env={"TOKEN": "secret"})
        neighbour = (await bench.runtime.inspect(bench.uid)).newest("neighbour").pid
        secret_paths = " ".join(map(str, secrets.values()))  # naming a path must not reveal it
        naming = f": {script} {home} {top} {secret_paths}; {WAIT}"
        await bench.start_until_output(naming, mounts=mounts)
        secrets["later-in-project"] = cluster(project / "later")
        secrets["through-proc"] = Path(f"/proc/{os.getpid()}/root{secrets['own']}")
        secrets["neighbour"] = Path(f"/proc/{neighbour}/environ")
        commands = (f"grep -qs secret {path} && echo {name}" for name, path in secrets.items())
        readable = await bench.command("; ".join(commands))
        writing = f"echo >{script}; rm {project}/greeting.py; echo >{home}/new; echo >{top}/new"
        await bench.command(f"({writing}) 2>/dev/null")
        assert await bench.command('f=$(mktemp); echo own >"$f"; cat "$f"') == ["own"]
    assert script.read_text().startswith("import")
    existing = [path.exists() for path in (project / "greeting.py", home / "new", top / "new")]
    assert existing == [True, False, False]
    return {"output": output, "read": readable}


def run_observer(
    kind: str, *, rootless: bool, has_volume: bool, wrapper: Sequence[str] = ()
) -> list[str]:
    """Check that the developer's script ran, and return the names of the readable secrets."""
    user = as_non_root() if rootless else ()
    for check in (("unshare", "--user", "--mount", "true"), ("test", "-r", __file__)):
        if subprocess.run([*user, *check], check=False).returncode != 0:
            pytest.skip("this user cannot create namespaces or read the tests")
    program = f"from {__name__} import main; main({kind!r}, {has_volume})"
    root = Path(__file__).parents[__name__.count(".")]
    environment = {**os.environ, "TMPDIR": "/tmp", "PYTHONPATH": str(root)}
    command = [*wrapper, *user, sys.executable, "-c", program]
    result = subprocess.run(command, capture_output=True, text=True, env=environment, check=False)
    assert result.returncode == 0, result.stderr
    observations = json.loads(result.stdout)
    assert observations["output"] == [f"hello {observations['top']}/venv"]
    return observations["read"]


def main(kind: str, has_volume: bool) -> None:
    with tempfile.TemporaryDirectory() as top, tempfile.TemporaryDirectory(dir="/var/tmp") as home:
        os.environ.update(HOME=home, XDG_STATE_HOME=f"{home}/.state")
        os.umask(0o022)
        observations = asyncio.run(observe(kind, Path(top), has_volume=has_volume))
        print(json.dumps(observations | {"top": top}))


def is_on_overlay() -> bool:
    lines = Path("/proc/self/mounts").read_text().splitlines()
    return ["/", "overlay"] in (line.split()[1:3] for line in lines)


@pytest.mark.needs("root")
def test_as_root_even_a_cluster_created_later_is_hidden() -> None:
    readable = run_observer("process", rootless=False, has_volume=False)
    assert readable == (["later-in-project"] if is_on_overlay() else [])


@pytest.mark.needs("root")
def test_on_an_overlay_root_pods_start_and_existing_clusters_are_hidden(tmp_path: Path) -> None:
    if is_on_overlay() or Path(__file__).stat().st_dev != Path("/").stat().st_dev:
        pytest.skip("the tests would not be visible in an overlay of /")
    wrapper = ["unshare", "--mount", "sh", "-ec", ON_OVERLAY, str(tmp_path)]
    readable = run_observer("process", rootless=False, has_volume=False, wrapper=wrapper)
    assert readable == ["later-in-project"]


@pytest.mark.needs("setpriv")
@pytest.mark.parametrize("has_volume", [False, True])
def test_rootless_pods_cannot_read_existing_clusters(has_volume: bool) -> None:
    assert run_observer("plain", rootless=True, has_volume=has_volume) == ["later-in-project"]


@pytest.mark.needs("root")
def test_with_subordinate_ids_even_a_cluster_created_later_is_hidden() -> None:
    with rootless_user() as user:
        with_ranges = user.prefix[: user.prefix.index("setpriv")]
        readable = run_observer("plain", rootless=True, has_volume=False, wrapper=with_ranges)
    assert readable == (["later-in-project"] if is_on_overlay() else [])


@pytest.mark.needs("root")
def test_on_the_hosts_network_root_hides_as_much() -> None:
    readable = run_observer("plain", rootless=False, has_volume=False)
    assert readable == (["later-in-project"] if is_on_overlay() else [])


@pytest.mark.needs("root", "setpriv", "libseccomp", "landlock")
@pytest.mark.parametrize("rootless", [False, True])
def test_the_tracer_hides_even_a_cluster_created_later(rootless: bool) -> None:
    assert run_observer("plain", rootless=rootless, has_volume=rootless, wrapper=IMITATED) == []


@pytest.mark.needs("root", "setpriv", "libseccomp", "landlock")
def test_without_ptrace_landlock_hides_existing_clusters() -> None:
    wrapper = (*IMITATED, "--no-ptrace")
    assert run_observer("plain", rootless=True, has_volume=False, wrapper=wrapper) == []


@pytest.mark.needs("root")
async def test_container_root_reads_only_world_readable_files(tmp_path: Path) -> None:
    if is_on_overlay():
        pytest.skip("overlays stack only two deep")
    with tempfile.TemporaryDirectory(dir="/var/lib") as name:
        top = Path(name)
        top.chmod(0o755)
        async with running("process", tmp_path) as bench:
            await bench.sandbox()
            await bench.start_until_output(WAIT)
            write(top / "public", "public").chmod(0o644)
            write(top / "private").chmod(0o600)
            write(top / "closed" / "inside").parent.chmod(0o700)
            paths = f"{top}/public {top}/private {top}/closed/inside"
            script = f"chmod -R 777 {top}; ln {top}/private {top}/link; cat {paths} {top}/link"
            assert await bench.command(f"({script}) 2>/dev/null") == ["public"]
            volume = [BoundMount(str(top), f"{top}/closed/volume")]
            assert await bench.run(f"cat {top}/closed/*/public", name="b", mounts=volume) == [
                "public"
            ]


@pytest.mark.needs("root")
async def test_non_root_container_cannot_run_a_private_program(tmp_path: Path) -> None:
    security = Security(privileged=True)
    with tempfile.TemporaryDirectory(dir="/var/lib") as directory:
        os.chmod(directory, 0o755)
        program = shutil.copy("/bin/sh", directory)
        command = [program, "-c", "echo ran"]
        async with running("process", tmp_path) as bench:
            await bench.sandbox(privileged=True)
            assert await bench.run("", command=command, user=1000, security=security) == ["ran"]
            os.chmod(program, 0o700)
            with pytest.raises(StartError, match="Permission denied"):
                await bench.run("", command=command, user=1000, security=security)

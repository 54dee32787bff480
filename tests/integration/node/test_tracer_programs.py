"""What real programs need from the tracer, each reduced to a few calls."""

import json
import os
import select
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from pybernetes.engine.shim.traced import layers, tracer
from pybernetes.linux.pids import exit_descriptor
from tests.support.local_cluster import run

DRIVER = f"""
import ctypes, json, os, pathlib, shutil, signal, socket, struct, subprocess, sys, threading
from {tracer.__package__} import tracer
tracer.enter(tracer.Spec.parse(json.loads(sys.argv[1])), int(sys.argv[3]) or os.getpid())
os.chdir("/")
exec(sys.argv[2], globals())
"""


class Container:
    """An image with the file /etc/file, and with the host's programs."""

    def __init__(self, directory: Path) -> None:
        self.file = directory / "layer/etc/file"
        self.file.parent.mkdir(parents=True)
        self.file.write_text("image")
        (scratch := directory / "scratch").mkdir()
        layers.assemble([f"{directory}/layer"], str(scratch))
        shared = filter(os.path.exists, ("/usr", "/bin", "/lib", "/lib64"))
        self.mounts = [{"source": x, "target": x, "read_only": True} for x in shared]
        self._spec = {
            "mode": "traced",
            **{"scratch": str(scratch), "layers": [f"{directory}/layer"], "mounts": self.mounts},
            **{"files": {}, "ports": f"{directory}/ports", "hostname": "web"},
        }

    def run(self, code: str, container_pid: int = 0) -> str:
        """Return the output of Python code; with a PID, it runs like `kubectl exec`."""
        return run(
            sys.executable, "-uc", DRIVER, json.dumps(self._spec), code, str(container_pid)
        ).strip()


@pytest.fixture
def container(tmp_path: Path) -> Container:
    return Container(tmp_path)


def test_a_descriptor_changes_only_the_containers_copy(container: Container) -> None:
    before = container.file.stat()
    code = """
file = os.open("/etc/file", os.O_RDONLY)
os.fchmod(file, 0o600); os.utime(file, (7, 7)); os.fchmod(file, 0o700)
found = os.stat("/etc/file"); print(oct(found.st_mode), found.st_mtime)
"""
    assert container.run(code) == "0o100700 7.0"
    after = container.file.stat()
    assert (after.st_mode, after.st_mtime_ns) == (before.st_mode, before.st_mtime_ns)


def test_new_files_in_dev_are_not_the_hosts(container: Container, tmp_path: Path) -> None:
    names = [f"/dev/{x}{tmp_path.name}" for x in ("", "shm/")]
    code = f"print([open(x, 'w').write('ab') for x in {names}], file=open('/dev/stdout', 'a'))"
    assert container.run(code) == "[2, 2]"
    assert [*filter(os.path.exists, names)] == []


def test_a_sub_path_outlasts_its_config_maps_update(container: Container, tmp_path: Path) -> None:
    (version := tmp_path / "..2026_01_01").mkdir()
    (version / "key").write_text("first")
    container.mounts.append({"source": f"{version}/key", "target": "/key", "read_only": True})
    assert container.run("print(open('/key').read())") == "first"
    shutil.rmtree(version)
    assert container.run("print(open('/key').read())") == "first"


PROGRAMS = {
    "setpriv": (
        "os.system('setpriv --reuid 5 --regid 6 --groups 7 --nnp --inh-caps=-all'"
        " ' --bounding-set=-all grep -E \"^(Uid|Groups|CapBnd|NoNew)\" /proc/self/status | xargs')",
        "Uid: 5 5 5 5 Groups: 7 CapBnd: 0000000000000000 NoNewPrivs: 1",
    ),
    "chroot to /": ("print(os.chroot('/'))", "None"),
    "namespaces": ("print(os.path.exists('/proc/self/ns/net'))", "True"),
    "name of a socket": (
        "(s := socket.socket(socket.AF_UNIX)).bind('/etc/s'); print(s.getsockname())",
        "/etc/s",
    ),
    "replaced program": (
        "for x in ('true', 'false'): print(subprocess.call(shutil.copy2(f'/bin/{x}', '/x')))",
        "0\n1",
    ),
    "vfork from new threads": (
        "def size():\n"
        "    for _ in range(20):\n"
        "        (t := threading.Thread(target=os.system, args=[':'])).start(); t.join()\n"
        "        while len(os.listdir('/proc/self/task')) > 1: pass\n"
        "    return int(open('/proc/self/statm').read().split()[5])\n"
        "first = size(); print(size() - first < 20)",
        "True",
    ),
}


@pytest.mark.parametrize("name", PROGRAMS)
def test_a_program_gets_the_kernels_answer(container: Container, name: str) -> None:
    code, output = PROGRAMS[name]
    assert container.run(code) == output


def test_a_process_has_the_name_by_which_it_was_started(container: Container) -> None:
    code = "os.symlink('/bin/cat', '/other'); os.execv('/other', ['cat', '/proc/self/comm'])"
    assert container.run(code) == "other"


def test_a_peer_has_its_user_in_the_container(container: Container) -> None:
    code = """
os.setgid(6); os.setuid(5)
ids = socket.socketpair()[0].getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
print(struct.unpack("4xII", ids))
"""
    assert container.run(code) == "(5, 6)"


def test_a_commands_background_process_runs_until_the_container_exits(container: Container) -> None:
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as first:
        script = "mkfifo /in /out; while :; do cat /in >/out; done >/dev/null 2>&1 & echo $!"
        exited = exit_descriptor(int(container.run(f"os.system({script!r})", first.pid)))
        code = "out = open('/out'); pathlib.Path('/in').write_text('hi'); print(out.read(2))"
        assert container.run(code) == "hi"
    assert select.select([exited], [], [], 60)[0] == [exited]
    os.close(exited)

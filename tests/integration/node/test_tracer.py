"""The tracer's promise: a program finds the files, users and ports that namespaces would give it.

Each scenario runs in a child process with Docker's restrictions, and in real namespaces.
"""

import asyncio
import ctypes
import json
import os
import random
import sys
import tarfile
from pathlib import Path

import pytest

from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.images.store import UnpackingStore
from pybernetes.engine.shim.traced import processors
from pybernetes.services.nodeagent.runtime.protocol import BoundMount
from tests.support.gvisor import AS_NOBODY
from tests.support.image_layers import Entry, folder, image, layer, link
from tests.support.image_registry import ImageRegistry
from tests.support.local_cluster import run
from tests.support.python_image import ENV, python_layer
from tests.support.rootless_user import rootless_user
from tests.support.runtime_bench import running
from tests.support.unprivileged import IMITATED

from .test_image_pull import pull

NAMES = ("a", "b", "vol", "ro")
SEEDS = range(6)
PROGRAM = """
import os, random, stat, subprocess, sys
rng = random.Random(int(sys.argv[1]))
def name(): return "/".join(rng.choices(["a", "b", "vol", "ro"], k=rng.randint(1, 2)))
def path(): return rng.choice(["/t/", "/t/", "/../t/a/../", "./"]) + name()
def write(path):
    with open(path, rng.choice("wax")) as file: return file.write(name())
def rename(path):  # overlayfs cannot rename the directories of a layer
    return os.path.isdir(path) or os.rename(path, os.path.dirname(path) + "/" + name())
def relative(path):
    return os.stat(name(), dir_fd=os.open(path, os.O_DIRECTORY)).st_mode
def describe(path):
    mode = os.lstat(path).st_mode
    if stat.S_ISDIR(mode):  # overlayfs lists a whiteout that hides nothing
        paths = filter(os.path.lexists, sorted(f"{path}/{x}" for x in os.listdir(path)))
        return mode, {x: describe(x) for x in paths}
    return mode, os.readlink(path) if stat.S_ISLNK(mode) else open(path).read()
def change_directory(path):
    return os.path.realpath(path).startswith("/t") and (os.chdir(path), os.getcwd())
def execute(path):
    with open(path, "w") as file: file.write("#!/bin/python3 -ISu\\nimport sys; print(sys.argv)")
    os.chmod(path, 0o755)
    return subprocess.check_output([path, "x y"])
CALLS = [write, write, rename, relative, describe, change_directory, os.mkdir, os.rmdir, os.unlink,
    os.readlink, os.path.realpath, lambda x: os.access(x, os.W_OK), lambda x: os.truncate(x, 1),
    lambda x: os.symlink(rng.choice(["/t/", "", "../t/"]) + name(), x),
    lambda x: os.chmod(x, rng.choice([0o700, 0o755]))]
os.chdir("/t")
print(describe("/t"))
for step in range(300):
    call, argument = execute if step % 100 == 99 else rng.choice(CALLS), path()
    try: print(call.__name__, argument, call(argument))
    except OSError: print(call.__name__, argument, "failed")
print(describe("/t"))
for call, *ids in rng.sample([(os.setgroups, [4, 5]), (os.setegid, 6), (os.setreuid, 0, 7),
    (os.seteuid, 0), (os.setresuid, 8, 0, 9), (os.setuid, 9), (os.setgid, 3)] * 2, 14):
    try: print(call(*ids), os.getresuid(), os.getresgid(), os.getgroups())
    except PermissionError: print(call.__name__, "denied")
print(os.uname().nodename)
"""


@pytest.fixture
def public_path():
    with rootless_user() as user:
        yield user.home


def generated_layer(rng: random.Random) -> bytes:
    """Return a layer below /t, with every kind of entry that hides or replaces a lower one."""
    entries = [folder("t")]

    def fill(parent: str, depth: int) -> None:
        for name in rng.sample(NAMES[:2], rng.randint(1, 2)):
            path = f"{parent}/{name}"
            kind = rng.randrange(depth, 7)
            if kind < 3:
                entries.extend([folder(path), *[Entry(f"{path}/.wh..wh..opq")] * (kind == 2)])
                fill(path, depth + 2)
            else:
                target = rng.choice(("/t/a", "../b", "/t/vol", "b"))
                file = Entry(path, rng.randbytes(2).hex().encode())
                entries.append(
                    (file, file, link(path, target), Entry(f"{parent}/.wh.{name}"))[kind - 3]
                )

    fill("t", 0)
    return layer(*entries)


def snapshot(directory: Path) -> dict[Path, tuple[int, int, int]]:
    found = {each: each.lstat() for each in directory.rglob("*")}
    return {path: (x.st_mode, x.st_size, x.st_mtime_ns) for path, x in found.items()}


async def outputs(kind: str, directory: Path, images: list[str]) -> list[list[str]]:
    """Run PROGRAM on each image, and check that this leaves the layers as they are."""
    results = []
    async with running(kind, directory, images="always") as bench:
        await bench.sandbox()
        for seed, name in zip(SEEDS, images, strict=True):
            for volume in ("vol", "ro"):
                (directory / f"{volume}-{seed}/a").mkdir(parents=True)
            mounts = [
                BoundMount(f"{directory}/{x}-{seed}", f"/t/{x}", x == "ro") for x in NAMES[2:]
            ]
            await bench.run("", image=name, command=["python3", "-V"])
            (layers,) = directory.glob("store/*/layers")
            before = snapshot(layers)
            command = ["python3", "-IS", "-c", PROGRAM, str(seed)]
            results.append(await bench.run("", image=name, command=command, mounts=mounts))
            assert snapshot(layers) == before
    return results


def in_child(prefix: tuple[str, ...], directory: Path, *arguments: str):
    directory.mkdir()
    os.chown(directory, *[65534 if prefix else 0] * 2)
    env = {**os.environ, "HOME": str(directory), "PYBERNETES_IMAGE_STORE": f"{directory}/store"}
    command = (*prefix, sys.executable, "-m", __name__, directory, *arguments)
    return json.loads(run(*command, env=env, timeout_s=240))


@pytest.mark.core
@pytest.mark.needs("root", "busybox", "libseccomp", "setpriv")
@pytest.mark.timeout(600)
def test_generated_programs_see_what_they_would_in_namespaces(public_path: Path) -> None:
    base = python_layer()
    with ImageRegistry() as registry:
        images = []
        for seed in SEEDS:
            rng = random.Random(seed)
            layers = [base, *(generated_layer(rng) for _ in range(3))]
            images.append(registry.add(f"app:{seed}", image(*layers, packed=layers, Env=ENV)))
        expected = in_child((), public_path / "namespaces", "process", *images)
        assert [each[-1] for each in expected] == ["web"] * len(SEEDS)
        found = in_child((*IMITATED, *AS_NOBODY), public_path / "user", "plain", *images)
    for seed in SEEDS:
        assert found[seed] == expected[seed], seed


@pytest.mark.needs("root", "libseccomp", "setpriv")
def test_without_a_chroot_a_layer_cannot_escape_its_directory(public_path: Path) -> None:
    (outside := public_path / "outside").mkdir()
    (outside / "victim").write_text("mine")
    for each in (outside, outside / "victim"):
        os.chown(each, 65534, 65534)
    before = snapshot(public_path)
    up = "../" * 20
    entries = (
        Entry(f"{up}{outside}/made"),
        link("way", str(outside)),
        link("up", f"{up}{outside}"),
        Entry("way/victim", mode=0o777),
        Entry("up/.wh.victim"),
        Entry("up/.wh..."),
        Entry("file"),
        Entry("file/.wh..wh..opq"),
        link("file", str(outside)),
        Entry("file/x"),
        Entry("twin", kind=tarfile.LNKTYPE, link="way/victim"),
        folder("swapped/outside"),
        link("swapped", str(public_path)),
        Entry("swapped/outside/x"),
    )
    with ImageRegistry() as registry:
        name = registry.add("app:1", image(layer(*entries)))
        found = in_child((*IMITATED, *AS_NOBODY), public_path / "user", "pull", name)
    assert {x: y for x, y in snapshot(public_path).items() if "user" not in x.parts} == before
    assert sorted(os.listdir(f"{found}{outside}")) == ["made", "victim", "x"]


@pytest.mark.quick
@pytest.mark.needs("libseccomp")
@pytest.mark.parametrize(
    "processor", processors.PROCESSORS.values(), ids=list(processors.PROCESSORS)
)
def test_the_numbers_of_the_calls_are_libseccomps(processor: processors.Processor) -> None:
    resolve = ctypes.CDLL("libseccomp.so.2").seccomp_syscall_resolve_name_arch
    names = processors.PROCESSORS["x86_64"].numbers.keys() - {"fchmodat2"}  # newer than some
    known = {name: resolve(ctypes.c_uint32(processor.audit_id), name.encode()) for name in names}
    assert {name: number for name, number in known.items() if number >= 0} == {
        name: number for name, number in processor.numbers.items() if name in names
    }


async def _main(directory: Path, kind: str, *images: str) -> object:
    if kind != "pull":
        return await outputs(kind, directory, list(images))
    store = UnpackingStore(directory / "images", REAL_OWNERS)
    store.open()
    return str(store.layer((await pull(store, images[0])).layers[0]))


if __name__ == "__main__":
    print(json.dumps(asyncio.run(_main(Path(sys.argv[1]), *sys.argv[2:]))))

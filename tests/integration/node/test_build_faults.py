"""Whatever happens to a build, the store stays whole and no file outside is read or written."""

import os
import random
import signal
import sys
import tarfile
import threading
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from pybernetes.engine.client import shims
from pybernetes.engine.host import directory_locks
from pybernetes.engine.shim.protocol import RUN, SERVE
from pybernetes.linux.pids import read_proc_file
from tests.support.builds import images
from tests.support.builds.projects import project_in
from tests.support.image_layers import Entry, layer, link
from tests.support.local_cluster import PYBERNETES, run
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("busybox"), pytest.mark.invariant]

KILLS = 8
STEPS = (
    "FROM BASE",
    "COPY --chown=app . /app",
    "RUN --mount=type=cache,target=/c,sharing=locked \\",
    "  mkdir /c/mine && cp -a /app /copy && rm -r /c/mine /srv",
    "RUN --mount=target=/context cp /context/file-1 /app/file-2",
)


@pytest.fixture(params=("root", "rootless", "traced"))
def project(request):
    with project_in(request.param) as each:
        yield each


def fill(directory, files, size=100):
    for number in range(files):
        (directory / f"file-{number}").write_bytes(bytes([number % 256]) * size)


def assert_whole(store):
    for name in store.names():
        with directory_locks.locked(store.layer(name), directory_locks.SHARED) as lock:
            assert store.check(name, lock), name


def processes_of(project):
    return [each for verb in (SERVE, RUN) for each in shims(project.store.path, verb)]


@contextmanager
def mounted(directory, kind, options):
    directory.mkdir(parents=True)
    run("mount", "-t", kind, "-o", options, kind, directory)
    try:
        yield
    finally:
        run("umount", "--lazy", directory)


@pytest.mark.core
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_a_signal_ends_the_command_and_the_next_build_removes_what_is_left(project, number):
    time_s = f"98765{os.getpid() % 10000}"  # no other test's command has this number
    project.write("FROM BASE", "COPY . /", f"RUN sleep {time_s} & echo started; sleep {time_s}")
    with project.start(project.archive) as build:
        next(line for line in build.stdout if line == "  started\n")
        build.send_signal(number)
        ending = build.stdout.read()
        build.wait()
    until(lambda: processes_of(project), [])
    pids = (int(each) for each in os.listdir("/proc") if each.isdigit())
    assert [each for each in pids if time_s in (read_proc_file(each, "cmdline") or "")] == []
    if number != signal.SIGKILL:
        assert (build.returncode, ending, project.unfinished) == (
            130,
            "pybernetes: interrupted\n",
            [],
        )
    project.write("FROM BASE", "RUN true")
    project.build()
    assert project.unfinished == []


def test_a_command_that_has_closed_its_output_ends_with_its_build(project):
    time_s = f"98764{os.getpid() % 10000}"  # no other test's command has this number

    def is_running():
        pids = map(int, filter(str.isdigit, os.listdir("/proc")))
        return any(read_proc_file(pid, "cmdline") == f"sleep\0{time_s}\0" for pid in pids)

    project.write("FROM BASE", f"RUN exec sleep {time_s} >/log 2>&1")
    with project.start(project.archive) as build:
        until(is_running)
        build.kill()
    until(is_running, False)
    until(lambda: processes_of(project), [])


@pytest.mark.timeout(600)  # it runs 25 commands
def test_a_build_that_is_killed_at_any_time_changes_no_later_image(project):
    fill(project.context, 300)
    project.write(*STEPS[:2], "RUN cp -a /app /copy && rm -r /srv", STEPS[-1])
    started_s = time.monotonic()
    rng = random.Random(1)
    project.build()
    expected = project.image
    duration_s = time.monotonic() - started_s
    for _ in range(KILLS):
        project.run("images", "prune")
        with project.start(project.archive) as build:
            build.stdout.readline()
            time.sleep(rng.uniform(0, duration_s))
        assert project.image == expected  # the archive is replaced whole
        project.build()
        assert project.image == expected
        assert_whole(project.store)
    assert [each.name for each in project.user.home.glob("*image.tar*")] == ["image.tar"]


def test_builds_and_prunes_at_once_make_the_same_image(project):
    fill(project.context, 100)
    project.write(*STEPS)
    archives = [project.user.home / f"{number}.tar" for number in range(3)]
    with ExitStack() as stack:
        builds = [stack.enter_context(project.start(each)) for each in archives]
        while any(each.poll() is None for each in builds):
            project.run("images", "prune")
        assert [each.stdout.read() for each in builds if each.returncode] == []
    project.build("--no-cache")
    assert [*map(images.read, archives)] == [project.image] * len(archives)
    assert_whole(project.store)


@pytest.mark.parametrize(
    "step", ["COPY large /", "RUN cat /dev/zero >/large", "RUN cat /dev/zero >/large; true"]
)
def test_a_full_disk_fails_the_step_and_is_freed(project, step):
    with (project.context / "large").open("wb") as file:
        file.truncate(100 << 20)
    owner = project.user.home.stat().st_uid
    with mounted(project.user.home / ".local", "tmpfs", f"size=300m,uid={owner},gid={owner}"):
        project.write("FROM BASE", step)
        assert any(each in project.failure() for each in ("disk", "No space left on device"))
        assert project.unfinished == []
        project.write("FROM BASE", "RUN true")
        project.build()
        assert_whole(project.store)


def test_a_store_on_overlayfs_keeps_what_a_command_deletes_and_writes(project):
    home = project.user.home
    names = ("lower", "upper", "work")
    for name in names:
        (home / name).mkdir()
        os.chown(home / name, home.stat().st_uid, home.stat().st_uid)
    with mounted(home / ".local", "overlay", ",".join(f"{x}dir={home / x}" for x in names)):
        project.write(
            "FROM BASE", "RUN rm -r /srv && mkdir /srv && echo new >/srv/x", "RUN ! ls /srv/old"
        )
        project.build()
    assert [each for each in project.image if each.startswith("/srv/")] == ["/srv/x"]


def test_no_path_or_link_leads_out_of_the_context_or_the_image(project):
    (outside := project.user.home / "outside").mkdir(0o777)
    (outside / "secret").write_text("of the host")
    for name, target in {"absolute": outside, "relative": Path("../outside")}.items():
        (project.context / name).symlink_to(target)
    for source in ("absolute/secret", "relative/secret", "../outside/secret", f"{outside}/secret"):
        for step in (
            f"COPY {source} /",
            f"ADD {source} /",
            f"RUN --mount=src={source},dst=/x true",
        ):
            project.write("FROM BASE", step)
            assert "is not in the context" in project.failure()
    hard = Entry("hard", kind=tarfile.LNKTYPE, link=f"../../../../../../..{outside}/secret")
    (project.context / "hard.tar").write_bytes(layer(hard))
    project.write("FROM BASE", "ADD hard.tar /")
    assert "Dockerfile:2: ADD: " in project.failure()
    members = (
        link("out", str(outside)),
        Entry("out/packed"),
        Entry("../" * 20 + f"{outside}/dots"),
    )
    (project.context / "files.tar").write_bytes(layer(*members))
    project.write(
        "FROM BASE",
        "COPY */secre[t] /found/",
        "ADD files.tar /",
        "COPY Dockerfile /out/copied",
        "WORKDIR /out/made",
        "RUN --mount=type=tmpfs,target=/out/mounted touch /out/touched",
    )
    project.build()
    assert os.listdir(outside) == ["secret"]
    inside = {os.path.basename(each) for each in project.image if each.startswith(f"{outside}/")}
    assert inside == {"packed", "dots", "copied", "made", "touched"}
    assert b"of the host" not in project.archive.read_bytes()


@pytest.mark.parametrize(
    ("command", "message"),
    [
        (f"mkdir -p {'a/' * 1200}", "directories are nested more than 256 deep"),
        ("touch /etc/.wh.passwd", "/etc/.wh.passwd: in an image, no name can start with .wh."),
    ],
    ids=["deep", "whiteout"],
)
def test_files_that_a_layer_cannot_hold_are_refused_and_removed(project, command, message):
    project.write("FROM BASE", f"RUN {command}")
    assert f"Dockerfile:2: RUN: {message}" in project.failure()
    assert project.unfinished == []


def test_a_step_sees_the_context_of_its_own_time_and_never_the_store(project):
    project.context = project.user.home
    (project.context / ".dockerignore").write_text("*.tar")
    (project.context / "moved").mkdir()
    project.registry.breaks_after, project.registry.resumes = 1, threading.Event()
    project.registry.content["file"] = b"data"
    url = f"http://{project.registry.host}/v2/base/blobs/file"
    project.write("FROM scratch", f"ADD {url} /", "COPY moved /", "COPY . /all")
    with project.start(project.archive) as build:
        until(lambda: project.registry.requests)
        (project.context / "moved/new").touch()
        project.registry.resumes.set()
        assert "Built" in build.stdout.read()
    assert "/new" in project.image
    assert [each for each in project.image if "/images" in each] == []


PEAK = "import os, sys; print(os.wait4(os.spawnvp(1, sys.argv[1], sys.argv[1:]), 0)[2].ru_maxrss)"
"""A child of pytest itself would start with the peak of pytest."""


def test_memory_does_not_grow_with_the_context():
    def peak_kib(directories):
        with project_in("root") as project:
            for number in range(directories):
                (directory := project.context / str(number)).mkdir()
                fill(directory, 200)
            (project.context / "large").write_bytes(bytes(directories * 5 << 20))
            project.write("FROM scratch", "COPY . /")
            build = (*project.prefix, PYBERNETES, "build", f"-o={project.archive}", project.context)
            *_, peak = run(sys.executable, "-S", "-c", PEAK, *build).split()
            assert project.archive.stat().st_size > directories * 5 << 20
            return int(peak)

    assert peak_kib(20) - peak_kib(2) < 10 << 10  # its threads' buffers vary by a few MiB

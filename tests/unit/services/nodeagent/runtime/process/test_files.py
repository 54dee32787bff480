"""Recovering the process runtime's pod state after a reboot or power failure."""

import itertools
import json
import os
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from pybernetes.engine.container import Container, write_record
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.spec import TRACED, Exited, Spec, Started
from pybernetes.linux.pids import start_time
from pybernetes.services.nodeagent.core.resources.storage import SHARED
from pybernetes.services.nodeagent.runtime.process.files import PodFiles

BOOT = Path("/proc/sys/kernel/random/boot_id").read_text().strip()


@pytest.mark.parametrize(
    ("boot_fields", "is_running"),
    [({"boot": BOOT}, True), ({}, True), ({"boot": "an earlier one"}, False)],
)
def test_run_is_running_only_within_the_same_boot(
    tmp_path: Path, boot_fields: dict[str, str], is_running: bool
) -> None:
    pid = os.getpid()
    state = {
        "started_at": "now",
        "pid": pid,
        "shim": pid,
        "shim_started": start_time(pid),
        **boot_fields,
    }
    (tmp_path / "state.json").write_text(json.dumps(state))
    assert bool(Container(tmp_path).running()) == is_running


def test_a_run_whose_files_a_power_failure_has_emptied_has_still_run(tmp_path: Path) -> None:
    run = tmp_path / "containers" / "main" / "0"
    run.mkdir(parents=True)
    for path in (run / "spec.json", run / "state.json", tmp_path / "sandbox.json"):
        path.touch()
    observed = PodFiles(tmp_path).observe()
    (lost,) = observed.runs["main"]
    assert (observed.sandbox, lost.exit_code, lost.reason) == (None, 255, "Unknown")


def test_a_sandbox_may_be_removed_at_any_moment_of_an_observation(tmp_path: Path) -> None:
    files = PodFiles(tmp_path)

    def observed_ip(calls_before_removal: int) -> str | None:
        calls = itertools.count()

        def at_each_call(*_) -> None:
            if next(calls) == calls_before_removal:
                files.forget_sandbox()

        files.save_sandbox({"ip": "10.0.1.2"})
        previous = sys.gettrace()
        sys.settrace(at_each_call)
        try:
            sandbox = files.observe().sandbox
        finally:
            sys.settrace(previous)
        return sandbox and sandbox.ip

    assert {observed_ip(number) for number in range(300)} == {None, "10.0.1.2"}


def test_sandbox_with_unmounted_namespaces_counts_as_missing(tmp_path: Path) -> None:
    files = PodFiles(tmp_path)
    files.netns.touch()
    files.save_sandbox({"ip": "10.0.0.2", "netns": str(files.netns)})
    assert files.sandbox() is None
    files.save_sandbox({"ip": "10.0.0.2", "netns": None})
    assert files.sandbox() == {"ip": "10.0.0.2", "netns": None, "boot": BOOT}


def test_storage_counts_the_logs_of_all_runs_but_only_the_newest_layer(tmp_path: Path) -> None:
    files = PodFiles(tmp_path)
    for attempt, size in enumerate((4 << 16, 1 << 16)):
        run = files.run("main", attempt)
        (run.path / "scratch" / "upper").mkdir(parents=True)
        (run.path / "scratch" / "upper" / "file").write_bytes(b"x" * size)
        run.log.write_bytes(b"x" * (1 << 16))
    files.write_etc({"hosts": "x" * 100}, REAL_OWNERS)
    assert files.storage()[SHARED].layer.bytes == 100
    storage = files.storage()["main"]
    assert (storage.layer.bytes >> 16, storage.logs.bytes >> 16) == (1, 2)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("code", "create", "quoted"),
    [
        (1, lambda path: path.write_text("ptrace\nchroot\n"), "'ptrace', 'chroot'"),
        (0, lambda path: path.write_text("ptrace\n"), ""),
        (1, lambda path: path.write_bytes(b"a\nb\n\x1b[2J\xff\nd"), "'b', '\\x1b[2J\ufffd', 'd'"),
        (1, lambda path: path.write_text("x" * (1 << 20)), "'" + "x" * 119),
        (1, lambda path: path.symlink_to(__file__), ""),
        (1, os.mkfifo, ""),
        (1, os.mkdir, ""),
        (1, Path.touch, ""),
        (1, Path.exists, ""),
    ],
)
def test_a_failed_run_quotes_what_the_tracer_has_refused(
    tmp_path: Path, code: int, create: Callable[[Path], object], quoted: str
) -> None:
    run = PodFiles(tmp_path).run("main", 0)
    now = "2026-01-01T00:00:00+00:00"
    (run.path / "scratch").mkdir(parents=True)
    run.write_spec(Spec(TRACED, labels={"traced_because": "of this"}))
    write_record(run.path / "state.json", Started(now)._asdict())
    write_record(run.path / "exit.json", Exited(code, now)._asdict())
    create(run.path / "scratch/refused")
    (observed,) = PodFiles(tmp_path).observe().runs["main"]
    event = f"The tracer refused {quoted}. The container is traced, because of this"
    assert observed.tracer_limit == (quoted and event)

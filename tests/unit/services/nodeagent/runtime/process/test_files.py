"""Recovering the process runtime's pod state after a reboot or power failure."""

import json
import os
from pathlib import Path

import pytest

from pybernetes.engine.container import Container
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
    assert (observed.sandbox, lost.exit_code, lost.reason) == (None, 137, "ContainerStatusUnknown")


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
    files.write_etc({"hosts": "x" * 100})
    assert files.storage()[SHARED].layer.bytes == 100
    storage = files.storage()["main"]
    assert (storage.layer.bytes >> 16, storage.logs.bytes >> 16) == (1, 2)

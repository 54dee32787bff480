"""Recovering the process runtime's pod state after a reboot or power failure."""

import json
import os
from pathlib import Path

import pytest

from pybernetes.component.pids import start_time
from pybernetes.services.nodeagent.runtime.process.files import PodFiles, RunFiles

BOOT = Path("/proc/sys/kernel/random/boot_id").read_text().strip()


@pytest.mark.parametrize(
    ("more", "is_running"),
    [({"boot": BOOT}, True), ({}, True), ({"boot": "an earlier one"}, False)],
)
def test_a_run_goes_on_in_the_same_start_of_the_machine(
    tmp_path: Path, more: dict[str, str], is_running: bool
) -> None:
    us = os.getpid()
    state = {"pid": us, "shim": us, "shim_started": start_time(us), **more}
    (tmp_path / "state.json").write_text(json.dumps(state))
    assert RunFiles(tmp_path).is_running() == is_running


def test_files_that_a_power_failure_left_empty_count_as_none(tmp_path: Path) -> None:
    run = tmp_path / "containers" / "main" / "0"
    run.mkdir(parents=True)
    for path in (run / "spec.json", run / "state.json", tmp_path / "sandbox.json"):
        path.touch()
    observed = PodFiles(tmp_path).observe()
    assert (observed.sandbox, observed.runs) == (None, {})


def test_a_sandbox_whose_namespaces_are_gone_is_none(tmp_path: Path) -> None:
    files = PodFiles(tmp_path)
    files.netns.touch()
    files.save_sandbox({"ip": "10.0.0.2", "netns": str(files.netns)})
    assert files.sandbox() is None
    files.save_sandbox({"ip": "10.0.0.2", "netns": None})
    assert files.sandbox() == {"ip": "10.0.0.2", "netns": None}

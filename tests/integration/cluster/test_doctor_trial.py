"""Without a running cluster, `pybernetes doctor` starts a pod in a temporary one."""

import os
import signal
import subprocess
import sys
import zlib
from pathlib import Path

import pytest

from pybernetes.cluster import run_dir
from tests.support.unprivileged import IMITATED
from tests.support.waiting import until

from ..node.test_rootless_runtime import as_non_root
from .test_doctor import checks, failed, home, run

__all__ = ["home"]

pytestmark = [pytest.mark.needs("setpriv"), pytest.mark.timeout(300)]

PYBERNETES = (sys.executable, "-m", "pybernetes")
DOCTOR = (*PYBERNETES, "doctor", "--json")
STARTED = "a pod started in a temporary cluster"


@pytest.fixture(autouse=True)
def without_docker(home, monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", f"unix://{home}/docker.sock")
    monkeypatch.chdir(home)


def trials(home: Path) -> list[Path]:
    return list(home.glob(".pybernetes-doctor-*"))


def contents(home: Path) -> dict[Path, int]:
    """Return each file's checksum. Any command may cache the bytecode of a read-only checkout."""
    bytecode = home / ".cache/pybernetes/bytecode"
    files = (file for file in home.rglob("*") if file.is_file() and bytecode not in file.parents)
    return {file: zlib.crc32(file.read_bytes()) for file in files}


@pytest.mark.parametrize(
    "prefix",
    [
        pytest.param((), id="root", marks=pytest.mark.needs("root")),
        pytest.param(as_non_root(), id="rootless"),
    ],
)
def test_a_pod_starts_and_no_file_is_left(home, prefix):
    assert checks(run(*prefix, *DOCTOR))["pod"]["message"] == STARTED
    assert (trials(home), contents(home)) == ([], {})


@pytest.mark.needs("libseccomp")
def test_a_traced_pod_starts(home):
    os.chown(home, os.geteuid(), -1)
    assert checks(run(*IMITATED, *DOCTOR))["pod"]["message"] == STARTED
    assert (trials(home), contents(home)) == ([], {})


@pytest.mark.needs("libseccomp")
def test_a_pod_that_cannot_start_is_an_error_with_its_cause(home):
    os.chown(home, os.geteuid(), -1)
    found = checks(run(*IMITATED, "--no-registers", *DOCTOR))
    assert "namespaces" in failed(found)["pod"]
    assert trials(home) == []


def test_a_cluster_that_cannot_start_is_an_error_with_its_cause(home, monkeypatch):
    monkeypatch.setenv("PYBERNETES_NODEAGENT_TYPO", "1")
    message = failed(checks(run(*as_non_root(), *DOCTOR)))["pod"]
    assert message.endswith("PYBERNETES_NODEAGENT_TYPO: unknown setting in the environment")
    assert trials(home) == []


def test_a_stopped_cluster_is_left_alone(home):
    pybernetes = (*as_non_root(), *PYBERNETES)
    try:
        assert run(*pybernetes, "up").returncode == 0
        assert run(*pybernetes, "down").returncode == 0
        before = contents(home)
        assert checks(run(*as_non_root(), *DOCTOR))["pod"]["message"] == STARTED
        assert contents(home) == before
    finally:
        run(*pybernetes, "down", "--purge")


@pytest.mark.parametrize("kills_trial", [False, True])
def test_a_killed_doctor_leaves_nothing(home, kills_trial):
    def supervisors() -> list[int]:
        return [
            pid for each in trials(home) if (pid := run_dir.supervisor_pid(each / "cluster/run"))
        ]

    command = (*as_non_root(), *DOCTOR)
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as doctor:
        until(lambda: len(supervisors()), 1)
        trial_pid = int(Path(f"/proc/{doctor.pid}/task/{doctor.pid}/children").read_text())
        os.kill(trial_pid, signal.SIGSTOP)  # so that it cannot finish first
        doctor.kill()
    if kills_trial:
        os.kill(trial_pid, signal.SIGKILL)
        until(supervisors, [])
        assert checks(run(*command))["pod"]["message"] == STARTED
    else:
        os.kill(trial_pid, signal.SIGCONT)
    until(lambda: trials(home), [])

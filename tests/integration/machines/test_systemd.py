"""`pybernetes install` and `uninstall`, on lab machines that run a real systemd."""

import json
import shutil
import signal
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support.machines.clusters import (
    IMAGE,
    RUNTIME,
    form_cluster,
    join,
    load_busybox,
    wait_until_ready,
)
from tests.support.machines.lab import Lab
from tests.support.machines.machine import Machine
from tests.support.machines.systemd_machine import SystemdMachine
from tests.support.paths import ROOT
from tests.support.waiting import until

pytestmark = [
    pytest.mark.invariant,
    pytest.mark.needs("systemd", "busybox"),
    pytest.mark.timeout(600),
]

UNIT = "pybernetes.service"
SLEEP = ("sleep", "987654")
PROXY = "http://user:secret@proxy.invalid:3128"


def show(machine: SystemdMachine, name: str, unit: str = UNIT) -> str:
    return machine.systemctl("show", "--value", f"--property={name}", unit)


def units(machine: SystemdMachine) -> list[str]:
    return sorted(each.name for each in (machine.directory / "systemd").rglob("pybernetes*"))


def supervisor_pid(machine: Machine) -> int:
    """Return the supervisor's pid if the machine is healthy, else 0."""
    result = machine.attempt("pybernetes", "status", "--json")
    return json.loads(result.stdout)["supervisor"]["pid"] if result.returncode == 0 else 0


def wait_for_service(machine: SystemdMachine, other_than: int = 0) -> int:
    """Wait until the machine is healthy and systemd runs its supervisor; return that pid."""
    until(lambda: supervisor_pid(machine) not in (0, other_than))
    pid = supervisor_pid(machine)
    assert show(machine, "MainPID") == str(pid)
    return pid


def pod_processes(machine: Machine) -> dict[int, list[str]]:
    """Return the pods' processes, each with the cgroups that limit it."""
    processes = {}
    for pid in machine.pids():
        with suppress(FileNotFoundError, ProcessLookupError):
            command_line = machine.path(f"/proc/{pid}/cmdline").read_text(errors="replace")
            if command_line.split("\0")[:-1] == list(SLEEP):
                groups = machine.path(f"/proc/{pid}/cgroup").read_text().split()
                processes[pid] = [each for each in groups if "/kubepods/" in each]
    return processes


def start_pod(control_plane: Machine, machine: Machine, node: str) -> dict[int, list[str]]:
    load_busybox(machine)
    overrides = json.dumps({"spec": {"nodeName": node, "terminationGracePeriodSeconds": 1}})
    control_plane.kubectl(
        "run", "sleeper", f"--image={IMAGE}", f"--overrides={overrides}", "--", *SLEEP
    )
    until(lambda: len(pod_processes(machine)), 1)
    assert all(pod_processes(machine).values())
    return pod_processes(machine)


def test_an_installed_cluster_restarts_after_a_reboot_until_down(lab: Lab) -> None:
    machine = lab.add_with_systemd("one")
    machine.data_dir = machine.directory / "a b%h${HOME}$$\"'\\;[é]"
    machine.kubeconfig = machine.data_dir / "kubeconfig"
    tokens = machine.directory / "tokens.csv"
    tokens.write_text("s3cret,ada,1\n")
    machine.pybernetes("up", RUNTIME, env={"PYBERNETES_APISERVER_TOKEN_FILE": str(tokens)})
    pods = start_pod(machine, machine, "node-1")

    machine.directory.chmod(0o777)
    refused = machine.attempt("pybernetes", "install").stderr
    assert (f"{machine.directory} must be owned by root" in refused, units(machine)) == (True, [])
    machine.directory.chmod(0o755)
    machine.pybernetes("install", env={"HTTPS_PROXY": PROXY})
    first = wait_for_service(machine)
    assert "secret" not in machine.systemctl("cat", UNIT)
    assert UNIT not in (machine.directory / "systemd.log").read_text().replace(f"{UNIT}: ", "")
    machine.kill(first)
    wait_for_service(machine, other_than=first)
    assert pod_processes(machine) == pods

    machine.reboot()
    wait_for_service(machine)
    until(lambda: len(pod_processes(machine)), 1)
    assert "ada" in machine.kubectl("auth", "whoami", *token_flags(machine, "s3cret"))
    saved = machine.data_dir / "systemd-environment.json"
    assert json.loads(saved.read_text())["HTTPS_PROXY"] == PROXY
    assert saved.stat().st_mode & 0o777 == 0o600

    machine.pybernetes("down")
    assert pod_processes(machine) == {}
    assert (show(machine, "ActiveState"), show(machine, "UnitFileState")) == (
        "inactive",
        "disabled",
    )
    machine.pybernetes("down", "--purge")
    assert (units(machine), show(machine, "LoadState")) == ([], "not-found")


def token_flags(machine: Machine, token: str) -> list[str]:
    """Return the flags with which kubectl authenticates by a token, not as the administrator."""
    machine.kubectl("config", "set-credentials", "token", f"--token={token}")
    return ["--user=token"]


def test_restarts_upgrades_and_uninstall_keep_the_pods(lab: Lab) -> None:
    machine = lab.add_with_systemd("one")
    machine.pybernetes("up", RUNTIME)
    machine.pybernetes("down")
    machine.pybernetes("install")
    pods = start_pod(machine, machine, "node-1")
    pid = wait_for_service(machine)
    assert machine.run("systemd-analyze", "verify", UNIT) == ""

    def assert_replaced() -> None:
        nonlocal pid
        pid = wait_for_service(machine, other_than=pid)
        assert pod_processes(machine) == pods

    machine.systemctl("daemon-reload")
    machine.systemctl("restart", UNIT)
    assert_replaced()
    machine.pybernetes("install")
    assert_replaced()
    machine.kill(pid)
    machine.pybernetes("up")
    assert_replaced()
    machine.pybernetes("up", "--nodes=2")
    assert (supervisor_pid(machine), show(machine, "NRestarts")) == (pid, "0")
    assert "--owner" in machine.attempt("pybernetes", "up", "--owner=1").stderr

    # An upgrade into another virtualenv.
    upgraded = machine.directory / "new env %n ${A}"
    copy_installation(upgraded)
    output = machine.run(upgraded / "bin/python", "-m", "pybernetes", "up")
    assert "The package has changed" in output
    assert str(upgraded) in machine.path(f"/proc/{supervisor_pid(machine)}/maps").read_text()
    assert_replaced()
    machine.pybernetes("up")
    assert_replaced()

    machine.pybernetes("uninstall")
    assert (units(machine), pod_processes(machine).keys()) == ([], pods.keys())
    assert supervisor_pid(machine) != 0
    assert "nothing to remove" in machine.pybernetes("uninstall")

    machine.pybernetes("install")
    machine.systemctl("stop", UNIT)
    assert pod_processes(machine) == {}
    manual_supervisor = machine.start("pybernetes", "supervise")
    until(lambda: supervisor_pid(machine) != 0)
    machine.pybernetes("up")
    assert manual_supervisor.wait() == -signal.SIGKILL
    pid = wait_for_service(machine)
    machine.kill(pid, signal.SIGTERM)
    wait_for_service(machine, other_than=pid)

    machine.pybernetes("backup", machine.directory / "backup.tar.gz")
    machine.pybernetes("down")
    machine.reboot()
    assert show(machine, "ActiveState") == "inactive"
    (machine.data_dir / "pki/ca.key").unlink()
    machine.attempt("systemctl", "start", UNIT)
    until(lambda: show(machine, "NRestarts") != "0")
    machine.pybernetes("restore", machine.directory / "backup.tar.gz")
    wait_for_service(machine)
    machine.power_off()
    machine.boot()
    wait_for_service(machine)

    machine.pybernetes("up", "--name=edge", RUNTIME)
    machine.pybernetes("install", "--name=edge")
    assert show(machine, "ActiveState", "pybernetes-edge.service") == "active"
    machine.pybernetes("down", "--name=edge", "--purge")
    assert set(units(machine)) == {UNIT}


def copy_installation(target: Path) -> None:
    """Create a virtualenv with a copy of this package and this environment's dependencies."""
    version = f"python{sys.version_info.major}.{sys.version_info.minor}"
    packages = target / "lib" / version / "site-packages"
    shutil.copytree(ROOT / "pybernetes", packages / "pybernetes")
    (packages / "rest.pth").write_text(f"{sys.prefix}/lib/{version}/site-packages\n")
    (target / "bin").mkdir()
    shutil.copy(sys.executable, target / "bin/python")
    shutil.copy(Path(sys.prefix, "pyvenv.cfg"), target)


def test_installed_machines_reboot_leave_rejoin_and_recover(lab: Lab) -> None:
    one = lab.add_with_systemd("one")
    two = lab.add_with_systemd("two")
    form_cluster([one], [two])
    for machine in (one, two):
        machine.pybernetes("install")
    start_pod(one, two, "two")
    two.reboot()
    wait_for_service(two)
    until(lambda: len(pod_processes(two)), 1)

    pods = pod_processes(two)
    pid = supervisor_pid(two)
    two.pybernetes("join", one.address, "--images=auto")
    wait_for_service(two, other_than=pid)
    assert pod_processes(two) == pods

    two.pybernetes("leave")
    assert (show(two, "ActiveState"), show(two, "UnitFileState")) == ("inactive", "disabled")
    join(two, one)
    wait_for_service(two)
    one.pybernetes("remove", "two", "--force")
    until(lambda: (show(two, "ActiveState"), show(two, "ExecMainStatus")), ("failed", "3"))

    join(two, one, control_plane=True)
    wait_for_service(two)
    wait_until_ready(one, one, two)
    one.kubectl("delete", "pod", "sleeper", "--force", "--ignore-not-found")
    pods = start_pod(one, one, "one")
    two.power_off()
    one.pybernetes("recover", "--yes")
    assert pod_processes(one) == pods
    one.kubectl("create", "configmap", "after-recovery")
    assert show(one, "ActiveState") == "active"


def test_install_and_uninstall_are_refused_if_quorum_would_be_lost(lab: Lab) -> None:
    one = lab.add_with_systemd("one")
    two = lab.add("two")
    three = lab.add("three")
    form_cluster([one, two, three], [])
    three.power_off()
    for command in ("install", "uninstall"):
        before = units(one), (one.spec.run / "lock").read_text()
        assert "would lose the store's quorum" in one.attempt("pybernetes", command).stderr
        assert (units(one), (one.spec.run / "lock").read_text()) == before
        one.pybernetes(command, "--force")
    assert units(one) == []


def test_install_needs_root_and_systemd(lab: Lab) -> None:
    machine = lab.add("one")
    result = machine.attempt("unshare", "--user", "pybernetes", "install")  # as the user nobody
    assert (result.returncode, "needs root" in result.stderr) == (1, True)
    result = machine.attempt("pybernetes", "install")
    assert result.returncode == 1
    assert "systemd is not running on this machine" in result.stderr

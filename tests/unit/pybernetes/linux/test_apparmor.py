"""The command that gives an installation an AppArmor profile, and when it is advised."""

import shlex
import subprocess
import sys

import pytest

from pybernetes import own_process
from pybernetes.cluster.host_isolation import with_restart
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.engine.host.restrictions import with_profile
from pybernetes.formats.apparmor_profiles import CONTAINERS_COMMAND
from pybernetes.linux import apparmor
from pybernetes.machinery.host_restrictions import (
    APPARMOR,
    RESTART,
    SANDBOX,
    THEN_RESTART,
    format_waiting,
    parse_waiting,
)


@pytest.mark.parametrize(
    ("script", "head"),
    [
        ("/v-1.0/bin/pybernetes", "/v-1.0/bin/pybernetes"),
        ("/a b/'\"$(x)", r"NAME /a\040b/\047\042\044\050x\051"),
        ("/*/@{a,b}\\", r"NAME /\052/\100\173a\054b\175\134"),
        ("/ü\udcff\n", r"NAME /\303\274\377\012"),
    ],
)
def test_a_path_means_nothing_to_the_shell_or_to_apparmor(script, head):
    file = apparmor.file_for(script)
    command = apparmor.command_for(script).removesuffix(f" && {CONTAINERS_COMMAND}")
    printer, _, rest = command.partition(" | ")
    head = head.replace("NAME", file.removeprefix("/etc/apparmor.d/"))
    profile = f"abi <abi/4.0>, profile {head} flags=(unconfined) {{ userns, }}\n"
    assert subprocess.check_output(["sh", "-c", printer], text=True) == profile
    assert shlex.split(rest) == ["sudo", "tee", file, "&&", "sudo", "apparmor_parser", "-r", file]
    assert file != apparmor.file_for(f"/other{script}")


@pytest.fixture
def script(tmp_path, monkeypatch):
    """The real path of a script that was started through a symlink, on a host with AppArmor 4."""
    (tmp_path / "abi").mkdir()
    for name in ("abi/4.0", "pybernetes"):
        (tmp_path / name).touch()
    (tmp_path / "kind").symlink_to("pybernetes")
    monkeypatch.setattr(apparmor, "DIRECTORY", str(tmp_path))
    monkeypatch.setattr(own_process, "is_claimed", True)
    monkeypatch.setattr(sys, "argv", [str(tmp_path / "kind")])
    return str((tmp_path / "pybernetes").resolve())


def test_the_profile_is_advised_with_a_restart_of_the_cluster(script, tmp_path):
    command = apparmor.command_for(script)
    found = with_profile(APPARMOR)
    assert found == (APPARMOR.cause, command + THEN_RESTART)
    assert parse_waiting(format_waiting("volumes", found)) == APPARMOR
    for each in (APPARMOR, found):
        assert with_restart(each, None).fix == command
        assert with_restart(each, ClusterSpec(tmp_path)).fix == f"{command} && {RESTART}"
    assert with_restart(SANDBOX, ClusterSpec(tmp_path)) == SANDBOX


def test_a_cluster_in_the_users_own_process_needs_the_sysctl(script, monkeypatch):
    monkeypatch.setattr(own_process, "is_claimed", False)
    assert with_profile(APPARMOR) == APPARMOR


def test_a_container_without_the_hosts_profiles_needs_the_sysctl(script, tmp_path):
    (tmp_path / "abi/4.0").unlink()
    assert with_profile(APPARMOR) == APPARMOR

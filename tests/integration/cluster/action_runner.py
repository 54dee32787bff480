"""Runs the action in kind-action/ as a GitHub runner would: by a user who is not root."""

import os
import subprocess
import sys
from pathlib import Path

import yaml

from tests.support.local_cluster import PYBERNETES
from tests.support.machines.lab import Machine
from tests.support.paths import ROOT

from ..node.test_rootless_runtime import NOBODY, as_non_root

DIRECTORY = ROOT / "kind-action"
ACTION = yaml.safe_load((DIRECTORY / "action.yml").read_text())
DEFAULTS = {name: details.get("default", "") for name, details in ACTION["inputs"].items()}


class Runner:
    """A runner's user on a machine, for whom the action has installed Pybernetes already."""

    def __init__(self, machine: Machine, home: Path) -> None:
        self.machine = machine
        self.home = home
        programs = home / "pybernetes/bin"
        programs.mkdir(parents=True)
        (programs / "pybernetes").symlink_to(PYBERNETES)
        (home / "pybernetes/venv").symlink_to(sys.prefix)
        for directory in (home, programs.parent, programs):
            os.chown(directory, NOBODY, NOBODY)
        machine.env |= {
            "HOME": str(home),
            "RUNNER_TEMP": str(home),
            "PYBERNETES_DATA_DIR": "",
            "XDG_STATE_HOME": "",
            **{f"GITHUB_{name}": str(home / name) for name in ("PATH", "STATE", "OUTPUT", "ENV")},
        }

    def action(self, entry: str, **inputs: str) -> subprocess.CompletedProcess[str]:
        """Run the action's `main` or `post` script."""
        env = {f"INPUT_{name.upper()}": value for name, value in (DEFAULTS | inputs).items()}
        if entry == "post":
            for line in self.lines("STATE"):
                name, _, value = line.partition("=")
                env[f"STATE_{name}"] = value
        command = ("env", f"--chdir={self.home}", "node", DIRECTORY / ACTION["runs"][entry])
        return self.machine.attempt(*as_non_root(), *command, env=env, timeout_s=200)

    def start_copy(self, **inputs: str) -> None:
        result = self.action("main", **inputs, **{"from": "prepared.tar"})
        assert result.returncode == 0, result.stdout + result.stderr

    def step(self, script: str) -> str:
        """Run a later step of the job, with the PATH that the action has set; return its output."""
        script = f"cd; PATH={self.lines('PATH')[-1]}:$PATH; {script}"
        return self.machine.run(*as_non_root(), "bash", "-ec", script, timeout_s=200)

    def lines(self, name: str) -> list[str]:
        return (self.home / name).read_text().splitlines()

"""Both GitHub actions, from empty caches to a Ready pod.

Needs root, git, ip, nft, node, kubectl, busybox and a package index. The installation runs on the
host, which reaches the index. The other steps run on a machine of a lab.
"""

import argparse
import json
import os
import re
import resource
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import yaml

from tests.benchmarks.bench_kubernetes import SERVER, TIMEOUT_S
from tests.benchmarks.bench_machines import new_lab
from tests.benchmarks.results import record
from tests.support.machines.clusters import IMAGE, busybox_archive
from tests.support.paths import ROOT
from tests.support.requirements import remedy, unmet

SHELL = ("bash", "--noprofile", "--norc", "-eo", "pipefail", "-c")
FIRST_POD = f"""
kind load image-archive image.tar --name "$(kind get clusters)"
kubectl run first --image={IMAGE} -- {" ".join(SERVER)}
kubectl wait pod/first --for=condition=Ready --timeout={TIMEOUT_S}s
"""
UNSET_ON_A_RUNNER = (
    "PIP_CACHE_DIR",
    "PYBERNETES_DATA_DIR",
    "PYTHONDONTWRITEBYTECODE",
    "PYTHONPATH",
    "PYTHONPYCACHEPREFIX",
    "UV_CACHE_DIR",
    "XDG_CACHE_HOME",
)


class Step(NamedTuple):
    command: tuple[str, ...]
    env: dict[str, str]


class Times(NamedTuple):
    total_s: float
    installation_s: float
    installation_cpu_s: float


TITLES = ("from empty caches to a Ready pod", "the installation alone", "CPU of the installation")
"""One for each field of Times."""


def rootless_action(checkout: Path) -> list[Step]:
    """Return the steps of action.yml. The first one installs."""
    action = yaml.safe_load((checkout / "action.yml").read_text())
    inputs = {name: each["default"] for name, each in action["inputs"].items()}
    inputs["runtime"] = "process"
    steps = []
    for step in action["runs"]["steps"]:
        env = {"GITHUB_ACTION_PATH": str(checkout)}
        for variable, expression in step.get("env", {}).items():
            (name,) = re.findall(r"inputs\.(\w+)", expression)
            env[variable] = inputs[name]
        steps.append(Step((*SHELL, step["run"]), env))
    return steps


def kind_action(checkout: Path) -> list[Step]:
    """Return the main step of kind-action twice: with `install_only`, and without it."""
    version = json.loads(subprocess.check_output(("kubectl", "version", "--client", "-ojson")))
    action = yaml.safe_load((checkout / "kind-action/action.yml").read_text())
    env = {f"INPUT_{name.upper()}": x.get("default", "") for name, x in action["inputs"].items()}
    env["INPUT_KUBECTL_VERSION"] = version["clientVersion"]["gitVersion"]
    env["PYBERNETES_KIND_RUNTIME"] = "process"
    command = ("node", str(checkout / "kind-action" / action["runs"]["main"]))
    return [Step(command, env | {"INPUT_INSTALL_ONLY": "true"}), Step(command, env)]


def export(commit: str, directory: Path) -> None:
    """Unpack a commit as a runner does: from an archive, without the history."""
    directory.mkdir()
    archive = subprocess.check_output(("git", "-C", ROOT, "archive", commit))
    subprocess.run(("tar", "-x", "-C", directory), input=archive, check=True)


def runner_environment(home: Path) -> dict[str, str]:
    """Return the variables of a job. Its PATH has this Python outside its virtualenv, and no uv."""
    folders = [f"{home}/pybernetes/bin", f"{home}/bin", f"{sys.base_prefix}/bin"]
    folders += os.get_exec_path()
    path = ":".join(folder for folder in folders if not shutil.which("uv", path=folder))
    files = {f"GITHUB_{name}": f"{home}/{name}" for name in ("ENV", "OUTPUT", "PATH", "STATE")}
    return {
        **dict.fromkeys(UNSET_ON_A_RUNNER, ""),
        **files,
        "HOME": str(home),
        "KUBECONFIG": "",
        "PATH": path,
        "RUNNER_TEMP": str(home),
    }


def children_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(action: Callable[[Path], list[Step]], commit: str) -> Times:
    with new_lab() as lab:
        machine = lab.add("runner")
        home = machine.directory
        export(commit, home / "action")
        (home / "image.tar").write_bytes(busybox_archive())
        # The runner has the kubectl that `kind_action` asks for, so none is downloaded.
        (home / "bin").mkdir()
        (home / "bin/kubectl").symlink_to(shutil.which("kubectl"))
        machine.env = runner_environment(home)
        installation, *others = action(home / "action")
        env = os.environ | machine.env | installation.env
        env = {name: value for name, value in env.items() if name not in UNSET_ON_A_RUNNER}
        os.sync()
        cpu_before_s = children_cpu_s()
        started_s = time.monotonic()
        subprocess.run(installation.command, cwd=home, env=env, check=True)
        installation_s = time.monotonic() - started_s
        cpu_s = children_cpu_s() - cpu_before_s
        for step in (*others, Step((*SHELL, FIRST_POD), {})):
            machine.run(*step.command, env=step.env, timeout_s=TIMEOUT_S)
        return Times(time.monotonic() - started_s, installation_s, cpu_s)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    rounds = parser.parse_args().rounds
    if missing := unmet("root", "node", "kubectl", "busybox"):
        sys.exit(remedy(missing))
    # This commit has the uncommitted changes of tracked files too. No stash is stored.
    changed = subprocess.check_output(("git", "-C", ROOT, "stash", "create"), text=True)
    current = changed.strip() or "HEAD"
    for name, action in (("kind-action", kind_action), ("rootless action", rootless_action)):
        measured = [measure(action, current) for _ in range(rounds)]
        for at, title in enumerate(TITLES):
            record(f"{name}: {title}", "s", [times[at] for times in measured], transport="")


if __name__ == "__main__":
    main()

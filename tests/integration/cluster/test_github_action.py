"""The GitHub Action: linted, and its steps run as a runner would."""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest
import yaml

from tests.support.local_cluster import PYBERNETES, run
from tests.support.paths import ROOT

ACTION = yaml.safe_load((ROOT / "action.yml").read_text())
STEPS = ACTION["runs"]["steps"]


@pytest.mark.quick
def test_no_input_is_interpolated_into_a_script() -> None:
    assert [step["name"] for step in STEPS if "${{" in step["run"]] == []


@pytest.mark.quick
@pytest.mark.needs("actionlint")
def test_actionlint_accepts_the_action_and_our_workflows(tmp_path: Path) -> None:
    """actionlint reads only workflows, so one uses the action and repeats its steps."""
    inputs = {name: {"type": "string"} for name in ACTION["inputs"]}
    use = {
        "uses": "./",
        "with": {name: value["default"] for name, value in ACTION["inputs"].items()},
    }
    other = {"uses": "./kind-action", "with": {"node_image": "kindest/node:v1.31.4"}}
    workflow = {
        "on": {"workflow_call": {"inputs": inputs}},
        "jobs": {"test": {"runs-on": "ubuntu-latest", "steps": [use, other, *STEPS]}},
    }
    (tmp_path / ".git").mkdir()
    shutil.copytree(ROOT / ".github", tmp_path / ".github")
    (tmp_path / ".github/workflows/test.yml").write_text(yaml.safe_dump(workflow))
    shutil.copytree(ROOT / "kind-action", tmp_path / "kind-action")
    shutil.copy(ROOT / "action.yml", tmp_path)
    result = subprocess.run(["actionlint"], cwd=tmp_path, capture_output=True, text=True)
    assert (result.returncode, result.stdout + result.stderr) == (0, "")


@pytest.mark.needs("kubectl")
@pytest.mark.timeout(300)
def test_the_steps_install_the_package_and_create_a_cluster(tmp_path: Path) -> None:
    overrides = {"kubeconfig": "my $(config)", "runtime": "process", "python": sys.executable}
    inputs = {name: each["default"] for name, each in ACTION["inputs"].items()} | overrides
    files = {name: tmp_path / name for name in ("GITHUB_PATH", "GITHUB_ENV")}
    env = {**os.environ, "HOME": str(tmp_path), "PYBERNETES_DATA_DIR": str(tmp_path / "data")}
    env |= {"RUNNER_TEMP": str(tmp_path), "GITHUB_ACTION_PATH": str(ROOT)}
    env |= {name: str(file) for name, file in files.items()}
    # No network: dependencies come from this environment. The last two pip settings are inverted.
    env |= {"PYTHONPATH": sysconfig.get_path("purelib"), "PIP_NO_INDEX": "1"}
    env |= {"PIP_IGNORE_INSTALLED": "1", "PIP_NO_DEPS": "1"}
    env |= {"PIP_NO_BUILD_ISOLATION": "0", "PIP_NO_COMPILE": "0"}
    try:
        for step in STEPS:
            variables = step.get("env", {})
            names = {
                key: re.findall(r"inputs\.(\w+)", value)[0] for key, value in variables.items()
            }
            step_env = {key: inputs[name] for key, name in names.items()}
            script = ["bash", "--noprofile", "--norc", "-eo", "pipefail", "-c", step["run"]]
            subprocess.run(script, cwd=tmp_path, env=env | step_env, check=True)
            env["PATH"] = f"{files['GITHUB_PATH'].read_text().strip()}:{env['PATH']}"
        env |= dict(line.split("=", 1) for line in files["GITHUB_ENV"].read_text().splitlines())
        assert run("kubectl", "get", "nodes", "-o", "name", env=env) == "node/kind-control-plane\n"
    finally:
        run(PYBERNETES, "kind", "delete", "cluster", "--name=kind", "--kubeconfig=none", env=env)

"""The GitHub Action and the pipelines of docs/ci.md: linted, and run as a runner would."""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.local_cluster import PYBERNETES, run
from tests.support.paths import ROOT

ACTION = yaml.safe_load((ROOT / "action.yml").read_text())
STEPS = ACTION["runs"]["steps"]
EXAMPLES = dict(re.findall(r"(?s)```yaml\n# (\S+)\n(.*?)```", (ROOT / "docs/ci.md").read_text()))
WORKFLOW = yaml.safe_load(EXAMPLES[".github/workflows/test.yml"])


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
    example = EXAMPLES[".github/workflows/test.yml"].replace("OWNER/pybernetes@COMMIT", "./")
    (tmp_path / ".github/workflows/example.yml").write_text(example)
    shutil.copytree(ROOT / "kind-action", tmp_path / "kind-action")
    shutil.copy(ROOT / "action.yml", tmp_path)
    result = subprocess.run(["actionlint"], cwd=tmp_path, capture_output=True, text=True)
    assert (result.returncode, result.stdout + result.stderr) == (0, "")


def run_step(step: Any, overrides: dict[str, str], env: dict[str, str]) -> None:
    inputs = {name: each["default"] for name, each in ACTION["inputs"].items()} | overrides
    variables = step.get("env", {})
    names = {key: re.findall(r"inputs\.(\w+)", value)[0] for key, value in variables.items()}
    step_env = {key: inputs[name] for key, name in names.items()}
    run_script(step["run"], {**env, "GITHUB_ACTION_PATH": str(ROOT), **step_env})


def run_script(script: str, env: dict[str, str]) -> str:
    shell = ("bash", "--noprofile", "--norc", "-eo", "pipefail", "-c", script)
    return run("env", f"--chdir={env['HOME']}", *shell, env=env)


@pytest.mark.quick
@pytest.mark.parametrize(
    ("name", "value"),
    [("config", "kind.yaml"), ("install_only", "true"), ("kubernetes_version", "1.37")],
)
def test_an_input_without_effect_on_a_copy_is_refused(
    name: str, value: str, tmp_path: Path
) -> None:
    env = {**os.environ, "HOME": str(tmp_path), "RUNNER_TEMP": str(tmp_path)}
    with pytest.raises(AssertionError, match=f"::error::{name} cannot be combined with from"):
        run_step(STEPS[-1], {"from": "prepared.tar", name: value}, env)


@pytest.mark.quick
def test_another_python_is_found_only_in_place_of_python3(tmp_path: Path) -> None:
    too_old = tmp_path / "python3"
    too_old.write_text("#!/bin/sh\nexit 1")
    too_old.chmod(0o755)
    cached = tmp_path / "Python/3.14.1/arm64/bin/python3"
    cached.parent.mkdir(parents=True)
    cached.symlink_to(Path(sys.executable).resolve())
    env = dict.fromkeys(("HOME", "RUNNER_TEMP", "RUNNER_TOOL_CACHE"), str(tmp_path))
    env["PATH"] = f"{tmp_path}:{os.environ['PATH']}"
    choose = f"source {ROOT}/kind-action/runner.sh; choose_python"
    found = run_script(f'{choose} python3; echo -n "$python"', env)
    assert found in ("/usr/bin/python3", str(cached))
    with pytest.raises(AssertionError, match=f"::error::.* 3.14 or newer, and {too_old} is older"):
        run_script(f"{choose} {too_old}", env)


@pytest.fixture
def project(tmp_path: Path) -> dict[str, str]:
    """The environment of a job in the project of docs/ci.md, which can be prepared only once."""
    (tmp_path / "deploy").mkdir()
    (prepare := tmp_path / "deploy/prepare.sh").write_text(
        "#!/bin/sh\nmkdir once && kubectl create configmap prepared"
    )
    prepare.chmod(0o755)
    env = {**os.environ, "HOME": str(tmp_path), "XDG_STATE_HOME": str(tmp_path)}
    return env | {"KUBECONFIG": "", "PYBERNETES_DATA_DIR": str(tmp_path / "data")}


@pytest.mark.needs("kubectl")
@pytest.mark.timeout(300)
def test_the_steps_install_the_package_create_a_cluster_and_then_a_copy(
    project: dict[str, str], tmp_path: Path
) -> None:
    inputs = {"kubeconfig": "my $(config)", "runtime": "process", "python": sys.executable}
    files = {name: tmp_path / name for name in ("GITHUB_PATH", "GITHUB_ENV")}
    env = project | {"RUNNER_TEMP": str(tmp_path)}
    env |= {name: str(file) for name, file in files.items()}
    # No network: dependencies come from this environment. Only pip has such settings, so this is
    # the test of the fallback. The last one is inverted.
    env |= {"PYTHONPATH": sysconfig.get_path("purelib"), "PIP_NO_INDEX": "1"}
    env |= {"PIP_IGNORE_INSTALLED": "1", "PIP_NO_DEPS": "1"}
    env |= {"PIP_NO_BUILD_ISOLATION": "0"}
    try:
        for step in STEPS:
            run_step(step, inputs | {"kubernetes_version": "latest"}, env)
            env["PATH"] = f"{files['GITHUB_PATH'].read_text().strip()}:{env['PATH']}"
        env |= dict(line.split("=", 1) for line in files["GITHUB_ENV"].read_text().splitlines())
        assert run("kubectl", "get", "nodes", "-o", "name", env=env) == "node/kind-control-plane\n"
        assert run("kubectl", "get", "nodes", "-ojsonpath={..kubeletVersion}", env=env) == "v1.37.0"
        (on_miss,) = (each for each in WORKFLOW["jobs"]["test"]["steps"] if "if" in each)
        run_script(f"{on_miss['run']}kind delete cluster", env)
        copy_inputs = {"from": "prepared.tar", "cluster_name": "copy", "strict": "true"}
        run_step(STEPS[-1], inputs | copy_inputs, env)
        assert "Strict:       yes" in run_script("pybernetes status --name kind-copy", env)
        assert "PYBERNETES_KIND_STRICT=true" in files["GITHUB_ENV"].read_text()
        script = "kind get clusters; kubectl config current-context; kubectl get cm/prepared -oname"
        assert run_script(script, env).split() == ["copy", "kind-copy", "configmap/prepared"]
    finally:
        run(PYBERNETES, "kind", "delete", "clusters", "--all", "--kubeconfig=none", env=env)


@pytest.mark.needs("kubectl")
@pytest.mark.timeout(300)
def test_the_gitlab_job_prepares_a_cluster_once(project: dict[str, str], tmp_path: Path) -> None:
    job = yaml.safe_load(EXAMPLES[".gitlab-ci.yml"])["test"]
    (tmp_path / "Makefile").write_text("test:\n\tkubectl get cm/prepared -oname >>results")
    for number in "12":
        env = project | {"CI_JOB_ID": number, "PATH": f"{PYBERNETES.parent}:{project['PATH']}"}
        try:
            run_script("\n".join([*job["script"], "exit"]), env)
        finally:
            run_script("\n".join(job["after_script"]), env)
    assert (tmp_path / "results").read_text() == "configmap/prepared\n" * 2
    assert [(tmp_path / each).is_file() for each in job["cache"]["paths"]] == [True]

"""docs/failover-tutorial.md: its commands in one shell, its excerpts, and the example's test."""

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.document_steps import Step, steps
from tests.support.image_layers import image
from tests.support.image_registry import ImageRegistry
from tests.support.local_cluster import PYBERNETES
from tests.support.paths import ROOT
from tests.support.python_image import ENV, python_layer

PAGE = (ROOT / "docs/failover-tutorial.md").read_text()
EXAMPLE = ROOT / "examples/election"
TIMEOUT_S = 400


@pytest.fixture(scope="module")
def registry() -> Iterator[str]:
    """The address of a registry that has a stand-in for the example's base image."""
    with ImageRegistry() as mirror:
        mirror.add("library/python:3.14-slim", image(python_layer(), Env=list(ENV)))
        yield mirror.host


@pytest.fixture
def environment(tmp_path: Path, registry: str) -> dict[str, str]:
    """The environment of a reader whose checkout is `tmp_path`."""
    shutil.copytree(EXAMPLE, tmp_path / "examples/election")
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    return os.environ | {
        "PATH": f"{PYBERNETES.parent}{os.pathsep}{os.environ['PATH']}",
        "KUBECONFIG": str(tmp_path / "none"),
        "KUBECACHEDIR": str(tmp_path / "cache"),
        "PYBERNETES_RUNTIME": "process",
        "PYBERNETES_NODEAGENT_REGISTRY_MIRRORS": f"docker.io={registry}",
        "PYTEST_ADDOPTS": f"--basetemp={tmp_path / 'pytest'} -p pybernetes",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",  # a reader has none of our other plugins
        "CI": "",  # these two decide how much pytest's summary shows
        "COLUMNS": "200",
        "no_proxy": "*",
    }


def as_script(step: Step) -> str:
    """Return a command, or a loop that waits for its output: a log lags behind the Lease."""
    if not step.wanted:
        return step.command
    pattern = " ".join(step.wanted).replace("...", "[12]")
    return f"until {step.command} | xargs | grep -x '{pattern}'; do sleep 0.5; done"


@pytest.mark.quick
def test_the_excerpts_are_from_the_example() -> None:
    source = "".join(path.read_text() for path in EXAMPLE.glob("*.py"))
    excerpts = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
    assert excerpts
    for excerpt in excerpts:
        assert " ".join(excerpt.split()) in " ".join(source.split())


@pytest.mark.timeout(2 * TIMEOUT_S)
@pytest.mark.needs("kubectl", "busybox", "nft", "user-namespaces")
def test_the_commands_show_two_leaders_and_then_one(
    tmp_path: Path, environment: dict[str, str]
) -> None:
    environment["PYBERNETES_DATA_DIR"] = str(tmp_path / "data")
    script = "\n".join(map(as_script, steps(PAGE, "failover")))
    try:
        bash = ["bash", "-ex", "-o", "pipefail", "-c", script]
        subprocess.run(bash, cwd=tmp_path, env=environment, check=True, timeout=TIMEOUT_S)
    finally:
        down = [PYBERNETES, "down", "--name=election", "--purge"]
        subprocess.run(down, env=environment, check=True)


@pytest.mark.timeout(2 * TIMEOUT_S)
@pytest.mark.needs("busybox", "nft", "user-namespaces")
def test_only_the_naive_election_fails_its_test(
    tmp_path: Path, environment: dict[str, str]
) -> None:
    (step,) = steps(PAGE, "failover test")
    result = subprocess.run(
        step.command.split(),
        cwd=tmp_path / "examples/election",
        env=environment,
        stdout=subprocess.PIPE,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    print(result.stdout)
    step.check(result.stdout.splitlines()[-2:])

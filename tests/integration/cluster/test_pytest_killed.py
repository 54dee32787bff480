"""What a killed pytest leaves of its pods. `make interruptions` also kills it at other instants."""

import os
import subprocess
from pathlib import Path

import pytest

from pybernetes.api.core_v1 import Namespace
from pybernetes.cluster import remains
from pybernetes.pytest import Cluster
from tests.support.unprivileged import inner_pytest
from tests.support.waiting import until

pytestmark = pytest.mark.invariant

SUITE = """
import os, signal, pytest

def die_with_a_pod(pyb):
    container = {"name": "a", "image": "shell:1", "command": ["sleep", "600"]}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 0}
    pyb.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": spec})
    pyb.wait("pod", "a", "Ready", timeout_s=90)
    print(pyb.cluster.spec.data_dir, flush=True)
    os.kill(os.getpid(), signal.SIGKILL)

def test_shared(pyb):
    die_with_a_pod(pyb)

@pytest.mark.pybernetes(images="never")
def test_dedicated(pyb):
    die_with_a_pod(pyb)

def test_copy(pyb_factory):
    snapshot = pyb_factory(images="never").namespace().snapshot()
    die_with_a_pod(pyb_factory.restore(snapshot).namespace())
"""


def run_until_killed(directory: Path, test: str, *flags: str) -> Path:
    """Return the data directory of the test's cluster."""
    suite = directory / "test_it.py"
    suite.write_text(SUITE)
    command = (*inner_pytest(suite), "-s", f"-k={test}", f"--basetemp={directory}/base", *flags)
    env = {**os.environ, "TMPDIR": str(directory)}
    result = subprocess.run(command, env=env, stdout=subprocess.PIPE, text=True, check=False)
    assert result.returncode < 0, result.stdout
    return Path(result.stdout.splitlines()[-1])


@pytest.mark.parametrize("test", [pytest.param("dedicated", marks=pytest.mark.core), "copy"])
def test_only_the_logs_of_an_in_process_cluster_stay(tmp_path: Path, test: str) -> None:
    data_dir = run_until_killed(tmp_path, test)
    until(lambda: os.listdir(data_dir), ["logs"])
    assert remains.find(data_dir) == []
    until(lambda: list(tmp_path.glob("pybernetes-*")), [])


def test_an_existing_cluster_loses_only_the_namespaces_of_the_killed_run(
    tmp_path: Path, pyb_cluster: Cluster
) -> None:
    with pyb_cluster.namespace("bystander") as bystander:
        before = {each.metadata.name for each in bystander.list(Namespace)}
        run_until_killed(tmp_path, "shared", f"--pyb-kubeconfig={pyb_cluster.kubeconfig}")
        until(lambda: {each.metadata.name for each in bystander.list(Namespace)} - before, set())
        assert bystander.get(Namespace, bystander.namespace).status.phase == "Active"

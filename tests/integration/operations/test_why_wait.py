"""A failed `pyb.wait` prints the diagnosis after the timeout message."""

import asyncio

import pytest

from pybernetes.api.core_v1 import ConfigMap
from pybernetes.pytest import Clusters, waiting
from tests.support.local_cluster import load_images

CRASHING = """
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  containers: [{name: web, image: shell:1, command: [sh, -c, "echo no database; exit 3"]}]
"""


@pytest.fixture(scope="module")
def pyb(tmp_path_factory):
    clusters = Clusters(tmp_path_factory.mktemp("wait"))
    try:
        with load_images(clusters()).namespace() as namespace:
            yield namespace
    finally:
        clusters.close()


def is_backing_off(pod: dict) -> bool:
    statuses = pod["status"].get("containerStatuses", ())
    return any(item["restartCount"] and "waiting" in item["state"] for item in statuses)


def test_wait_timeout_error_includes_the_cause_and_the_log(pyb):
    pyb.apply(CRASHING)
    pyb.wait("pod", "web", is_backing_off)
    with pytest.raises(AssertionError) as failed:
        pyb.wait("pod", "web", "delete", timeout_s=1)
    timeout, diagnosis, *_ = str(failed.value).split("\n\n")
    assert diagnosis.startswith("ERROR CrashLoopBackOff: ")
    assert "| no database" in diagnosis
    assert timeout == f"Pod web in namespace {pyb.namespace}: not delete after 1 s"


@pytest.mark.parametrize("name", ["kube-root-ca.crt", "absent"])
def test_wait_timeout_error_shows_the_object_state_if_there_are_no_findings(pyb, name):
    expected = f"^ConfigMap {name} in namespace .*\n\n(Last observed|The object does not exist)"
    timeout = pytest.raises(AssertionError, match=expected)
    with pyb.cluster.namespace() as healthy, timeout:
        healthy.wait(ConfigMap, name, "Ready", timeout_s=0.2)


async def fails() -> str:
    raise KeyError("rule")


async def hangs() -> str:
    return await asyncio.Future()


@pytest.mark.parametrize(
    ("diagnose", "problem"), [(fails, "KeyError: 'rule'"), (hangs, "no response within 0.1 s")]
)
def test_a_failed_diagnosis_does_not_hide_the_timeout(pyb, monkeypatch, diagnose, problem):
    monkeypatch.setattr(waiting, "EXPLAIN_S", 0.1)

    async def wait() -> None:
        client = (await pyb.cluster.access()).client
        never = waiting.predicate_for("Ready")
        name = "kube-root-ca.crt"
        await waiting.wait(
            client, ConfigMap.resource, name, pyb.namespace, never, "Ready", 0.2, diagnose
        )

    with pytest.raises(AssertionError, match=f"^ConfigMap .* 0.2 s\n\nNo diagnosis: {problem}\n"):
        pyb.cluster.run(wait())

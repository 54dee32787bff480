from dataclasses import replace
from datetime import UTC, datetime, timedelta

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.services.nodeagent.core.pods import forgiven
from pybernetes.services.nodeagent.core.pods.capabilities import as_in_containerd
from pybernetes.services.nodeagent.core.pods.observed import ContainerRun, Phase
from pybernetes.services.nodeagent.core.pods.security import Security
from tests.support.builders import pod_tree

START = datetime(2030, 1, 1, tzinfo=UTC)
CRASH = ContainerRun(
    "main", 0, "id", "", "", Phase.EXITED, START, START + timedelta(seconds=0.6), exit_code=1
)
OWNER = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "a", "uid": "u", "controller": True}


def pod(policy="Always", owners=(OWNER,), ports=({"containerPort": 80},)):
    container = {"name": "main", "image": "app", "ports": list(ports)}
    tree = pod_tree(restartPolicy=policy, containers=[container])
    tree["metadata"]["ownerReferences"] = list(owners)
    return msgspec.convert(tree, Pod)


def test_an_early_crash_of_a_workloads_container_is_reported():
    assert forgiven.early_crash(pod(), CRASH).endswith("Add a readinessProbe.")


@pytest.mark.parametrize(
    ("crashed_pod", "run"),
    [
        (pod(policy="Never"), CRASH),
        (pod(owners=()), CRASH),
        (pod(ports=()), CRASH),
        (pod(), replace(CRASH, attempt=1)),
        (pod(), replace(CRASH, exit_code=0)),
        (pod(), replace(CRASH, finished_at=START + timedelta(seconds=0.01))),
    ],
)
def test_an_exit_that_no_rollout_would_have_missed_is_not_reported(crashed_pod, run):
    assert forgiven.early_crash(crashed_pod, run) == ""


def test_only_an_image_volume_below_a_mount_is_reported():
    (message,) = forgiven.nested_image_volumes(["/data/db", "/database", "/var"], ["/data/"])
    assert message.endswith("Mount the volume at /data/db.")


def test_containerd_ignores_prefixed_and_unknown_capabilities():
    security = Security(add=("CAP_NET_ADMIN", "sys_time", "FLY"), drop=("all", "CAP_KILL"))
    assert as_in_containerd(security) == Security(add=("sys_time",), drop=("all",))
    (message,) = forgiven.prefixed_capabilities(security.add)
    assert message.endswith("Write NET_ADMIN.")

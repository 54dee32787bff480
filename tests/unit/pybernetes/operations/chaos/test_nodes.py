"""When the pods of a failed node count as recovered."""

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.operations.chaos.nodes import has_recovered


def pod(uid="old", ready="True", restarts=0, owner="ReplicaSet", is_terminating=False):
    reference = {"apiVersion": "apps/v1", "kind": owner, "name": "a", "uid": "a"}
    metadata = {"uid": uid, "ownerReferences": [reference]}
    if is_terminating:
        metadata["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    status = {
        "conditions": [{"type": "Ready", "status": ready}],
        "containerStatuses": [{"name": "main", "restartCount": restarts}],
    }
    return msgspec.convert({"metadata": metadata, "status": status}, Pod)


@pytest.mark.parametrize(
    ("now", "is_reboot", "expected"),
    [
        (pod(), False, True),
        (pod(), True, False),
        (pod(restarts=1), True, True),
        (pod(restarts=1, ready="False"), True, False),
        (pod(uid="new"), True, True),
        (None, True, True),
        (pod(is_terminating=True), False, True),
        (pod(is_terminating=True, owner="StatefulSet"), False, False),
    ],
)
def test_a_pod_has_recovered_once_a_fresh_status_says_so(now, is_reboot, expected):
    assert has_recovered(pod(), now, is_reboot=is_reboot) == expected

"""At most one candidate leads, even during a partition. The naive election fails this test."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from pybernetes.pytest import Pyb

HERE = Path(__file__).parent
WAIT_S = 120


def next_roles(pyb: Pyb, pod: str) -> Iterator[str]:
    """Yield the last word of a pod's log whenever it has printed more, for at most WAIT_S."""
    deadline_s = time.monotonic() + WAIT_S
    seen = pyb.logs(pod)
    while time.monotonic() < deadline_s:
        time.sleep(0.2)
        if (log := pyb.logs(pod)) != seen:
            seen = log
            yield log.split()[-1]


@pytest.mark.pybernetes(nodes=2)
@pytest.mark.parametrize("program", ["naive", "corrected"])
def test_one_candidate_leads_during_a_partition(pyb: Pyb, program: str) -> None:
    image = pyb.build(HERE, build_args={"PROGRAM": program})
    pyb.apply((HERE / "election.yaml").read_text().replace("election:naive", image))
    pyb.wait("daemonset/election", "jsonpath={.status.numberReady}=2", timeout_s=WAIT_S)
    lease = pyb.wait("lease/election", lambda lease: lease["spec"]["holderIdentity"])
    node = lease["spec"]["holderIdentity"]
    pods = {pod["spec"]["nodeName"]: pod["metadata"]["name"] for pod in pyb.list("pods")}
    old_leader = pods.pop(node)
    (successor,) = pods.values()
    assert "leads" in next_roles(pyb, old_leader)

    with pyb.nodes.isolate(node):
        assert "leads" in next_roles(pyb, successor)
        assert next(next_roles(pyb, old_leader)) == "follows", "split brain"

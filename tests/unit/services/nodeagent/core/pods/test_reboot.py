"""What becomes of a pod after its node's reboot."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from itertools import product

import msgspec
import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.services.nodeagent.core.pods import reboot
from pybernetes.services.nodeagent.core.pods.container_status import Report
from pybernetes.services.nodeagent.core.pods.decide import decide
from pybernetes.services.nodeagent.core.pods.observed import ContainerRun, Observed, Phase, Sandbox
from pybernetes.services.nodeagent.core.pods.plan import CreateSandbox, Inputs, StartContainer
from pybernetes.services.nodeagent.core.pods.status import status
from tests.support.builders import pod_tree

SIDECAR = {"name": "sidecar", "image": "app", "restartPolicy": "Always"}
INIT = {"name": "init", "image": "app"}
ENDS = ("killed", "stopped with 0", "records lost")


class Node:
    """Runs one pod through the cores. Containers run until they are told to exit."""

    def __init__(self, policy, **spec):
        tree = pod_tree(uid="u", phase="Pending", restartPolicy=policy, **spec)
        self.pod = msgspec.convert(tree, Pod)
        self.observed = Observed()
        self.now = datetime(2026, 1, 1, tzinfo=UTC)
        self.started = []

    def settle(self):
        while True:
            self.now += timedelta(seconds=1)
            observed = self.observed.with_runs(reboot.lost_runs(self.pod, self.observed))
            plan = decide(inputs := Inputs(self.pod, observed, {}, {}, self.now))
            if not plan.steps:
                reported = status(Report(inputs, plan, "10.0.0.1"))
                self.pod = msgspec.structs.replace(self.pod, status=reported)
                return reported
            self._perform(plan.steps[0])

    def _perform(self, step):
        match step:
            case CreateSandbox():
                self.observed = replace(self.observed, sandbox=Sandbox("10.0.0.2", self.now))
            case StartContainer(name, attempt):
                self.started.append(name)
                id = f"test://{name}/{attempt}"
                run = ContainerRun(name, attempt, id, "app", "app", Phase.RUNNING, self.now)
                self.observed = self.observed.with_runs([run])
            case _:
                raise AssertionError(step)

    def exit(self, name, code):
        run = self.observed.newest(name)
        run = replace(run, phase=Phase.EXITED, exit_code=code, finished_at=self.now)
        self.observed = self.observed.with_runs([run])

    def reboot(self, end):
        names = [run.name for run in self.observed.running()]
        for name in names:
            self.exit(name, 137 if end == "killed" else 0)
        marked = [
            run for run in reboot.completed_runs(self.pod, self.observed) if run.name in names
        ]
        runs = self.observed.with_runs(map(reboot.as_interrupted, marked)).runs
        self.observed = Observed(None, {} if end == "records lost" else runs)
        self.started = []
        return self.settle()


def initialised(policy, **spec):
    node = Node(policy, initContainers=[SIDECAR, INIT], **spec)
    node.settle()
    node.exit("init", 0)
    assert node.settle().phase == "Running"
    return node


@pytest.mark.parametrize(("policy", "end"), [*product(("Always", "OnFailure"), ENDS)])
def test_a_pod_starts_over_and_counts_each_reboot_as_a_restart(policy, end):
    node = initialised(policy)
    for count in (1, 2, 3):
        node.reboot(end)
        assert node.started == ["sidecar", "init"]
        node.exit("init", 0)
        after = node.settle()
        assert (after.phase, node.started) == ("Running", ["sidecar", "init", "main"])
        for each in (*after.init_container_statuses, *after.container_statuses):
            assert each.restart_count == count
            assert each.last_state.terminated.container_id == f"test://{each.name}/{count - 1}"
        assert node.settle() == after


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("is_initialised", [False, True])
def test_a_pod_that_must_not_restart_fails_and_starts_nothing(end, is_initialised):
    node = initialised("Never") if is_initialised else Node("Never", initContainers=[INIT])
    node.settle()
    after = node.reboot(end)
    assert (after.phase, node.started) == ("Failed", [])
    assert node.reboot("records lost") == after


@pytest.mark.parametrize("end", ENDS)
def test_a_container_that_has_succeeded_does_not_run_again(end):
    node = Node("OnFailure", containers=[{"name": each, "image": "app"} for each in "ab"])
    node.settle()
    node.exit("a", 0)
    node.settle()
    assert (node.reboot(end).phase, node.started) == ("Running", ["b"])


@pytest.mark.parametrize("end", ENDS)
def test_a_containers_own_restart_policy_applies(end):
    containers = [INIT | {"name": "a"}, INIT | {"name": "b", "restartPolicy": "OnFailure"}]
    node = Node("Never", containers=containers)
    node.settle()
    assert (node.reboot(end).phase, node.started) == ("Running", ["b"])


def test_a_pod_that_finished_just_before_the_reboot_has_succeeded():
    node = initialised("Never")
    node.exit("main", 0)
    assert (node.reboot("killed").phase, node.started) == ("Succeeded", [])


def test_a_pod_is_pending_while_its_init_container_runs_again():
    assert initialised("Always").reboot("killed").phase == "Pending"


def test_containers_that_vanish_from_the_runtime_neither_run_again_nor_lose_their_status():
    node = Node("Never", initContainers=[INIT], containers=[INIT | {"name": x} for x in "ab"])
    node.settle()
    node.exit("init", 0)
    node.settle()
    node.observed = node.observed.without("init", 0).without("a", 0)
    after = node.settle()
    states = (after.init_container_statuses[0].state, after.container_statuses[0].state)
    assert [each.terminated.exit_code for each in states] == [0, 137]
    assert (after.phase, node.started) == ("Running", ["init", "a", "b"])

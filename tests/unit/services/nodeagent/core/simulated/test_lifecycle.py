"""The lifecycle of simulated pods."""

from datetime import UTC, datetime, timedelta

import msgspec
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.api.core_v1 import Lifecycle, Pod
from pybernetes.services.nodeagent.core.simulated.addresses import PODS_MAX, Block
from pybernetes.services.nodeagent.core.simulated.behaviour import Behaviour
from pybernetes.services.nodeagent.core.simulated.lifecycle import (
    PodIps,
    PodState,
    advance,
    is_steady,
)
from tests.support.builders import pod_tree

NOW = datetime(2026, 1, 1, tzinfo=UTC)
IPS = PodIps(ip="127.32.0.2", node_ip="127.32.0.1")


def pod(**spec: object) -> Pod:
    return msgspec.convert(pod_tree(uid="u", node="simulated-1", **spec), Pod)


def timeline(pod: Pod, behaviour: Behaviour, changes: int) -> list[tuple[float, PodState]]:
    """Return a pod's successive states, each with its time in seconds."""
    now = NOW
    states = []
    for _ in range(changes):
        state = advance(pod, behaviour, IPS, now)
        states.append(((now - NOW).total_seconds(), state))
        pod = msgspec.structs.replace(pod, status=state.status)
        now = state.changes_at or now
    return states


def ready(state: PodState) -> bool:
    return all(each.ready for each in state.status.container_statuses)


def test_pod_runs_immediately_and_indefinitely_by_default() -> None:
    state = advance(pod(), Behaviour(), IPS, NOW)
    assert (state.status.phase, state.status.pod_ip, ready(state)) == ("Running", IPS.ip, True)
    assert state.changes_at is None


def test_a_slow_pod_is_pending_then_running_then_ready() -> None:
    states = timeline(pod(), Behaviour(starts_after_s=5, ready_after_s=3), 3)
    assert [(at, state.status.phase, ready(state)) for at, state in states] == [
        (0, "Pending", False),
        (5, "Running", False),
        (8, "Running", True),
    ]


def test_crashing_pod_backs_off_exponentially() -> None:
    states = timeline(pod(restartPolicy="Always"), Behaviour(lasts_s=5, exit_code=1), 6)
    statuses = [(at, state.status.container_statuses[0]) for at, state in states]
    assert [(at, each.restart_count, each.ready) for at, each in statuses] == [
        (0, 0, True),
        (5, 1, True),
        (10, 1, False),
        (20, 2, True),
        (25, 2, False),
        (45, 3, True),
    ]
    waiting = statuses[2][1].state.waiting
    assert waiting is not None
    assert waiting.reason == "CrashLoopBackOff"


def test_pod_with_restart_policy_never_reaches_a_terminal_phase() -> None:
    for exit_code, phase in ((0, "Succeeded"), (3, "Failed")):
        behaviour = Behaviour(lasts_s=60, exit_code=exit_code)
        _, (at, state) = timeline(pod(restartPolicy="Never"), behaviour, 2)
        terminated = state.status.container_statuses[0].state.terminated
        assert terminated is not None
        assert (at, state.status.phase, terminated.exit_code) == (60, phase, exit_code)
        assert is_steady(msgspec.structs.replace(pod(), status=state.status), behaviour)


def test_deleted_pod_is_removed_once_its_containers_have_stopped() -> None:
    running = msgspec.structs.replace(pod(), status=advance(pod(), Behaviour(), IPS, NOW).status)
    meta = msgspec.structs.replace(
        running.metadata,
        deletion_timestamp=NOW + timedelta(seconds=30),
        deletion_grace_period_seconds=30,
    )
    deleted = msgspec.structs.replace(running, metadata=meta)
    assert advance(deleted, Behaviour(), IPS, NOW).is_removed
    for stops_s, gone_s in ((5, 5), (60, 30)):
        state = advance(deleted, Behaviour(stops_after_s=stops_s), IPS, NOW)
        assert (state.is_removed, state.changes_at) == (False, NOW + timedelta(seconds=gone_s))
    hook = {"preStop": {"sleep": {"seconds": 10}}}
    (container,) = deleted.spec.containers
    with_hook = msgspec.structs.replace(container, lifecycle=msgspec.convert(hook, Lifecycle))
    spec = msgspec.structs.replace(deleted.spec, containers=(with_hook,))
    sleeping = msgspec.structs.replace(deleted, spec=spec)
    state = advance(sleeping, Behaviour(stops_after_s=5), IPS, NOW)
    assert (state.is_removed, state.changes_at) == (False, NOW + timedelta(seconds=15))


def test_status_of_a_steady_pod_does_not_change() -> None:
    first = advance(pod(), Behaviour(), IPS, NOW).status
    later = NOW + timedelta(days=1)
    running = msgspec.structs.replace(pod(), status=first)
    assert is_steady(running, Behaviour())
    assert advance(running, Behaviour(), IPS, later).status == first
    assert not is_steady(pod(), Behaviour())


def test_node_allocates_distinct_pod_ips_and_reuses_released_ones() -> None:
    block = Block(7)
    offsets = [block.take() for _ in range(PODS_MAX)]
    assert len({block.address(each) for each in offsets} | {block.node_ip}) == PODS_MAX + 1
    block.release(offsets[5])
    assert block.take() == offsets[5]


@given(st.lists(st.tuples(st.booleans(), st.integers(0, 2)), max_size=10))
def test_a_container_restarts_once_for_each_boot_however_often_it_is_synced(
    steps: list[tuple[bool, int]],
) -> None:
    new = pod(restartPolicy="Always")
    running = msgspec.structs.replace(new, status=advance(new, Behaviour(), IPS, NOW).status)
    now = NOW
    reboots = 0
    for is_reboot, delay_s in steps:
        reboots += is_reboot
        now += timedelta(seconds=delay_s)
        boot = f"boot-{reboots}" if reboots else ""
        assert is_steady(running, Behaviour(), boot) != is_reboot
        state = advance(running, Behaviour(), IPS, now, boot)
        running = msgspec.structs.replace(running, status=state.status)
        assert (state.status.container_statuses[0].restart_count, ready(state)) == (reboots, True)

"""The lifecycle of simulated pods."""

from datetime import UTC, datetime, timedelta

import msgspec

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
HERE = PodIps(ip="127.32.0.2", node_ip="127.32.0.1")


def pod(**spec: object) -> Pod:
    return msgspec.convert(pod_tree(uid="u", node="simulated-1", **spec), Pod)


def years(pod: Pod, behaviour: Behaviour, changes: int) -> list[tuple[float, PodState]]:
    """Return a pod's successive states, each with its time in seconds."""
    now, lives = NOW, []
    for _ in range(changes):
        life = advance(pod, behaviour, HERE, now)
        lives.append(((now - NOW).total_seconds(), life))
        pod = msgspec.structs.replace(pod, status=life.status)
        now = life.changes_at or now
    return lives


def ready(life: PodState) -> bool:
    return all(each.ready for each in life.status.container_statuses)


def test_a_pod_runs_at_once_and_for_ever() -> None:
    life = advance(pod(), Behaviour(), HERE, NOW)
    assert (life.status.phase, life.status.pod_ip, ready(life)) == ("Running", HERE.ip, True)
    assert life.changes_at is None


def test_a_slow_pod_is_pending_then_running_then_ready() -> None:
    lives = years(pod(), Behaviour(starts_after_s=5, ready_after_s=3), 3)
    assert [(at, life.status.phase, ready(life)) for at, life in lives] == [
        (0, "Pending", False),
        (5, "Running", False),
        (8, "Running", True),
    ]


def test_a_pod_that_crashes_waits_longer_every_time() -> None:
    lives = years(pod(restartPolicy="Always"), Behaviour(lasts_s=5, exit_code=1), 6)
    found = [(at, life.status.container_statuses[0]) for at, life in lives]
    assert [(at, each.restart_count, each.ready) for at, each in found] == [
        (0, 0, True),
        (5, 1, True),
        (10, 1, False),
        (20, 2, True),
        (25, 2, False),
        (45, 3, True),
    ]
    waiting = found[2][1].state.waiting
    assert waiting is not None
    assert waiting.reason == "CrashLoopBackOff"


def test_a_pod_that_is_not_started_again_comes_to_an_end() -> None:
    for exit_code, phase in ((0, "Succeeded"), (3, "Failed")):
        behaviour = Behaviour(lasts_s=60, exit_code=exit_code)
        _, (at, life) = years(pod(restartPolicy="Never"), behaviour, 2)
        ended = life.status.container_statuses[0].state.terminated
        assert ended is not None
        assert (at, life.status.phase, ended.exit_code) == (60, phase, exit_code)
        assert is_steady(msgspec.structs.replace(pod(), status=life.status), behaviour)


def test_a_deleted_pod_is_gone_at_once_or_as_soon_as_its_containers_have_stopped() -> None:
    running = msgspec.structs.replace(pod(), status=advance(pod(), Behaviour(), HERE, NOW).status)
    meta = msgspec.structs.replace(
        running.metadata,
        deletion_timestamp=NOW + timedelta(seconds=30),
        deletion_grace_period_seconds=30,
    )
    deleted = msgspec.structs.replace(running, metadata=meta)
    assert advance(deleted, Behaviour(), HERE, NOW).is_removed
    for stops_s, gone_s in ((5, 5), (60, 30)):
        life = advance(deleted, Behaviour(stops_after_s=stops_s), HERE, NOW)
        assert (life.is_removed, life.changes_at) == (False, NOW + timedelta(seconds=gone_s))
    hook = {"preStop": {"sleep": {"seconds": 10}}}
    (container,) = deleted.spec.containers
    sleepy = msgspec.structs.replace(container, lifecycle=msgspec.convert(hook, Lifecycle))
    spec = msgspec.structs.replace(deleted.spec, containers=(sleepy,))
    sleeping = msgspec.structs.replace(deleted, spec=spec)
    life = advance(sleeping, Behaviour(stops_after_s=5), HERE, NOW)
    assert (life.is_removed, life.changes_at) == (False, NOW + timedelta(seconds=15))


def test_what_runs_stays_as_it_is_when_nothing_happens() -> None:
    first = advance(pod(), Behaviour(), HERE, NOW).status
    later = NOW + timedelta(days=1)
    running = msgspec.structs.replace(pod(), status=first)
    assert is_steady(running, Behaviour())
    assert advance(running, Behaviour(), HERE, later).status == first
    assert not is_steady(pod(), Behaviour())


def test_a_node_gives_each_pod_another_address_until_none_is_left() -> None:
    block = Block(7)
    taken = [block.take() for _ in range(PODS_MAX)]
    assert len({block.address(each) for each in taken} | {block.node_ip}) == PODS_MAX + 1
    block.release(taken[5])
    assert block.take() == taken[5]

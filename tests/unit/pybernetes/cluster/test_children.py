"""Start order, restart backoff, hang detection and stop order of the supervised processes."""

import orjson

from pybernetes.cluster.children import Processes
from pybernetes.cluster.plan import Process
from pybernetes.component.supervision import BACKOFF_MAX_S, HUNG_BUSY_CHECKS

NAMES = ("store-1", "apiserver", "scheduler", "controller", "proxy", "node-1")


def cluster() -> Processes:
    return Processes.of(Process(name, f"pybernetes-{name}", (), "") for name in NAMES)


def test_processes_with_the_slowest_startup_start_first() -> None:
    assert [child.plan.name for child in cluster().to_start()] == [
        "store-1",
        "apiserver",
        "node-1",
        "proxy",
        "controller",
        "scheduler",
    ]


def test_dependencies_stop_last() -> None:
    stopped = [[child.plan.name for child in group] for group in cluster().to_stop()]
    assert stopped == [["scheduler", "controller", "node-1"], ["proxy"], ["apiserver"], ["store-1"]]


def test_a_crashing_process_backs_off_exponentially() -> None:
    processes = cluster()
    child = processes.children["proxy"]
    delays = []
    now_s = 0.0
    for _ in range(8):
        child.start(7, now_s)
        now_s += 1
        child.end("exited with 1", now_s)
        delays.append(child.delay_s)
        assert processes.due(now_s) == []
        assert processes.next_due_s() == child.due_s
        now_s = child.due_s
        assert processes.due(now_s) == [child]
    assert delays == [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, BACKOFF_MAX_S, BACKOFF_MAX_S]


def test_a_long_running_process_restarts_immediately() -> None:
    processes = cluster()
    child = processes.children["proxy"]
    child.start(7, 0.0)
    child.end("killed by SIGKILL", 11.0)
    assert processes.due(11.0) == [child]


def test_a_repeatedly_killed_process_restarts_without_backoff() -> None:
    child = cluster().children["proxy"]
    for now_s in range(8):
        child.start(7, now_s)
        child.has_served = True
        child.end("killed by SIGKILL", now_s + 0.5, was_killed=True)
        assert child.due_s == now_s + 0.5
    child.start(7, 10.0)
    child.has_served = True
    child.end("killed by SIGKILL", 10.0, was_killed=True)
    assert child.due_s == 10.1


def test_a_process_that_is_killed_during_its_startup_backs_off() -> None:
    child = cluster().children["proxy"]
    child.has_served = True
    delays = []
    for now_s in range(4):
        child.start(7, now_s)
        child.end("killed by SIGKILL", now_s + 0.5, was_killed=True)
        delays.append(child.delay_s)
    assert delays == [0.0, 0.1, 0.2, 0.4]


def checks_until_hung(*, is_busy=False, is_paused=False, sends_heartbeats=False) -> int | None:
    child = cluster().children["proxy"]
    child.start(7, 0.0)
    for number in range(1, 1_000):
        if sends_heartbeats:
            child.heartbeat()
        child.check({"R" if is_busy else "S"}, is_held=is_paused)
        if child.is_hung:
            return number
    return None


def test_the_hang_timeout_is_short_if_idle_and_long_if_busy() -> None:
    assert checks_until_hung() == 6
    assert checks_until_hung(is_busy=True) == HUNG_BUSY_CHECKS
    assert checks_until_hung(is_paused=True) is None
    assert checks_until_hung(sends_heartbeats=True) is None


def test_a_process_that_waits_for_the_disk_is_not_hung_then_or_afterwards() -> None:
    child = cluster().children["store-1"]
    for states in [{"D", "S"}] * 2 * HUNG_BUSY_CHECKS + [{"R"}, {"S"}]:
        child.check(states)
        assert not child.is_hung


def test_a_ready_process_without_heartbeats_is_shown_as_unresponsive() -> None:
    child = cluster().children["proxy"]
    child.state = "ready"
    states = []
    for _ in range(4):
        child.check({"R"})
        states.append(child.shown_state)
    child.heartbeat()
    assert [*states, child.shown_state] == ["ready", "ready", "ready", "unresponsive", "ready"]


def test_no_process_restarts_during_shutdown() -> None:
    processes = cluster()
    processes.children["proxy"].end("exited with 1", 0.0)
    processes.stopping = True
    assert (processes.due(100.0), processes.next_due_s()) == ([], None)


def test_the_status_reports_state_pid_and_exit_reason() -> None:
    processes = cluster()
    processes.children["store-1"].start(7, 0.0)
    processes.children["apiserver"].end("exited with 1: no store", 0.0)
    processes.nodes_ready = {"node-2", "node-1"}
    status = orjson.loads(processes.encode())
    assert status["processes"][:2] == [
        {"name": "store-1", "state": "starting", "pid": 7, "restarts": 0, "detail": ""},
        {
            "name": "apiserver",
            "state": "waiting",
            "pid": 0,
            "restarts": 1,
            "detail": "exited with 1: no store",
        },
    ]
    assert (status["nodes_ready"], status["stopping"]) == (["node-1", "node-2"], False)

"""`up`, `down` and `list` after a command was killed, or a cluster's files were deleted."""

import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from pybernetes.cluster import leftover_files, run_dir
from pybernetes.cluster.remains import processes
from pybernetes.linux.pids import read_proc_file, wait_gone
from tests.support.local_cluster import PYBERNETES, LocalCluster, attempt, failing, run
from tests.support.traces import interfaces, traces
from tests.support.waiting import until

pytestmark = [pytest.mark.invariant, pytest.mark.needs("ip")]

SLEEPER = ("run", "sleeper", "--image=shell:1", "--command", "--", "sleep", "900")


@pytest.fixture
def cluster(tmp_path):
    cluster = LocalCluster(tmp_path / "cluster")
    yield cluster
    cluster.down(purge=True)
    assert not cluster.data_dir.exists()


def start_with_a_pod(cluster):
    """Start the cluster; return a function that lists what it has on the host."""
    cluster.up()
    cluster.kubectl(*SLEEPER)
    cluster.kubectl("wait", "pod/sleeper", "--for=condition=Ready", "--timeout=90s")
    spec = cluster.spec
    links = interfaces(spec)
    return lambda: traces(spec, links)


def supervisor_of(cluster):
    return run_dir.supervisor_pid(cluster.data_dir / "run")


def wipe(cluster):
    attempt("rm", "-rf", cluster.data_dir)  # as root, it fails on the mount points


def listed_states(cluster):
    rows = json.loads(run(PYBERNETES, "list", "--json"))
    return [row["state"] for row in rows if row["data_dir"] == str(cluster.data_dir)]


def pod_names(cluster):
    return cluster.kubectl("get", "pods", "-o", "name").split()


@pytest.mark.core
def test_a_cluster_removes_itself_when_its_directory_is_deleted(cluster):
    find_traces = start_with_a_pod(cluster)
    wipe(cluster)
    until(find_traces, [])
    cluster.up()
    assert pod_names(cluster) == []


def test_down_finishes_a_removal_that_was_killed_after_stopping_the_shims(cluster):
    find_traces = start_with_a_pod(cluster)
    run_dir.end([supervisor_of(cluster)], grace_s=0)
    for process in processes.find(cluster.data_dir).own:
        os.kill(process.pid, signal.SIGSTOP)
    cluster.down()
    assert find_traces() == []


def test_list_and_down_find_a_cluster_without_supervisor_and_files(cluster):
    find_traces = start_with_a_pod(cluster)
    run_dir.end([supervisor_of(cluster)], grace_s=0)
    wipe(cluster)
    assert listed_states(cluster) == ["orphaned"]
    assert cluster.down(purge=True).startswith("The cluster is down.")
    assert find_traces() == []
    assert listed_states(cluster) == []


def test_up_replaces_a_cluster_without_supervisor_and_files(cluster):
    start_with_a_pod(cluster)
    old_pids = run_dir.running_pids(cluster.spec.run).values()
    run_dir.end([supervisor_of(cluster)], grace_s=0)
    wipe(cluster)
    assert cluster.up().startswith("Stopped an earlier cluster")
    assert [pid for pid in old_pids if not wait_gone(pid, 0)] == []
    assert pod_names(cluster) == []


def test_up_does_not_kill_a_cluster_that_has_been_moved_away(cluster, tmp_path):
    start_with_a_pod(cluster)
    pids = run_dir.running_pids(cluster.spec.run)
    moved = cluster.data_dir.rename(tmp_path / "moved")
    assert f"has been moved to {moved}" in failing(*map(str, cluster.up_command[1:]))
    moved.rename(cluster.data_dir)
    assert run_dir.running_pids(cluster.spec.run) == pids


def test_an_interrupted_purge_of_a_duplicate_is_finished_without_the_original(cluster, tmp_path):
    start_with_a_pod(cluster)
    pods = {process.pid for process in processes.find(cluster.data_dir).own if not process.program}
    duplicate = LocalCluster(tmp_path / "duplicate")
    attempt("cp", "-ax", cluster.data_dir, duplicate.data_dir)  # it cannot read the namespaces
    (duplicate.data_dir / leftover_files.PURGED).touch()
    shutil.rmtree(duplicate.data_dir / "run")
    duplicate.down(purge=True)
    assert not duplicate.data_dir.exists()
    assert {pid for pid in pods if not wait_gone(pid, 0)} == pods


def test_purge_fails_if_it_leaves_files_that_may_be_the_users(cluster):
    find_traces = start_with_a_pod(cluster)
    notes = cluster.data_dir / "notes.txt"
    (cluster.data_dir / "cluster.json").rename(notes)
    assert "was not deleted" in failing("down", "--purge", f"--data-dir={cluster.data_dir}")
    assert find_traces() == []
    notes.unlink()


@pytest.mark.parametrize("supervisor_signal", [signal.SIGCONT, signal.SIGSTOP, signal.SIGKILL])
def test_up_keeps_the_objects_if_the_run_directory_is_deleted(cluster, supervisor_signal):
    find_traces = start_with_a_pod(cluster)
    os.kill(supervisor_of(cluster), supervisor_signal)
    shutil.rmtree(cluster.spec.run, ignore_errors=True)  # the nodes' networks are mounts
    cluster.up()
    assert pod_names(cluster) == ["pod/sleeper"]
    cluster.down()
    assert find_traces() == []


def test_a_cluster_that_has_lost_only_its_spec_can_be_stopped_and_repaired(cluster, tmp_path):
    find_traces = start_with_a_pod(cluster)
    spec_file = cluster.data_dir / "cluster.json"
    spec_file.rename(tmp_path / "kept.json")
    assert "cluster.json is missing. Put it back" in failing(*map(str, cluster.up_command[1:]))
    assert "cluster.json is missing" in cluster.down()
    assert find_traces() == []
    (tmp_path / "kept.json").rename(spec_file)
    cluster.up()
    assert pod_names(cluster) == ["pod/sleeper"]


def test_a_node_starts_pods_after_its_directory_is_deleted(cluster):
    cluster.up()
    attempt("rm", "-rf", cluster.data_dir / "nodes")
    start_with_a_pod(cluster)
    assert pod_names(cluster) == ["pod/sleeper"]


def test_up_waits_for_a_supervisor_that_is_stopping(cluster):
    start_with_a_pod(cluster)
    old_supervisor = supervisor_of(cluster)
    os.kill(old_supervisor, signal.SIGTERM)  # as a `down` does, which is then killed
    until(lambda: run_dir.is_stopping(cluster.spec.run))
    cluster.up()
    assert supervisor_of(cluster) not in (None, old_supervisor)


def detached_child(parent):
    """Return the pid of the child that has its own session, as soon as there is one."""
    while parent.poll() is None:
        children = read_proc_file(parent.pid, f"task/{parent.pid}/children") or ""
        for pid in map(int, children.split()):
            stat = read_proc_file(pid, "stat") or ""
            if stat.rpartition(")")[2].split()[3:4] == [str(pid)]:
                return pid
    raise AssertionError("`up` has exited without a supervisor")


def test_down_waits_for_a_supervisor_that_is_starting(cluster):
    if not Path(f"/proc/self/task/{os.getpid()}/children").exists():
        pytest.skip("this kernel does not list a process's children")
    with subprocess.Popen(cluster.up_command, stdout=subprocess.DEVNULL) as up:
        supervisor = detached_child(up)
        os.kill(supervisor, signal.SIGSTOP)
        up.kill()
    command = (PYBERNETES, "down", f"--data-dir={cluster.data_dir}")
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as down:
        down.stderr.readline()  # a progress report, or nothing if `down` has finished
        if not wait_gone(supervisor, 0):
            os.kill(supervisor, signal.SIGCONT)
        output, _ = down.communicate()
    assert output.startswith(b"The cluster is down.")
    assert wait_gone(supervisor, 0)
    assert traces(cluster.spec, set()) == []


def test_concurrent_commands_start_one_cluster(cluster):
    commands = [subprocess.Popen(cluster.up_command, stdout=subprocess.DEVNULL) for _ in range(3)]
    assert [command.wait() for command in commands] == [0, 0, 0]
    assert {process["restarts"] for process in cluster.processes().values()} == {0}

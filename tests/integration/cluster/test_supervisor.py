"""The supervisor: hung services, a dead supervisor, upgrades, a full disk."""

import os
import re
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

import pybernetes
from pybernetes.cluster import control, launch, run_dir
from pybernetes.cluster.spec import ClusterError
from pybernetes.linux.pids import wait_gone
from pybernetes.operations.faults import service_faults
from pybernetes.testing.ports import free_port
from tests.support import shell_image
from tests.support.local_cluster import PYBERNETES, LocalCluster, failing, run, running
from tests.support.paths import ROOT
from tests.support.small_disk import small_disk
from tests.support.waiting import until_logged

pytestmark = [pytest.mark.timeout(240), pytest.mark.needs("kubectl")]


def states_until(cluster, name, **expected):
    """Return the states that a process goes through until its status has these values."""
    states = []
    for status in control.statuses(cluster.spec, 90):
        (process,) = (each for each in status["processes"] if each["name"] == name)
        states.append(process["state"])
        if process.items() >= expected.items():
            return states
    raise AssertionError(f"the supervisor has exited; {name} was {states}")


def start_pod(cluster):
    cluster.kubectl("run", "bare", "--image=shell:1", "--command", "--", "sleep", "900")
    cluster.kubectl("wait", "pod/bare", "--for=condition=Ready", "--timeout=60s")
    return container_of(cluster)


def container_of(cluster):
    assert cluster.kubectl("exec", "bare", "--", "echo", "alive") == "alive\n"
    (status,) = cluster.kubectl_json("get", "pod", "bare")["status"]["containerStatuses"]
    return status["containerID"], status["restartCount"]


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """A shared cluster. Tests must leave it ready and count restarts relative to their start."""
    with running(LocalCluster(tmp_path_factory.mktemp("shared") / "c", runtime="fake")) as cluster:
        yield cluster


def restarts_of(cluster):
    status = next(control.statuses(cluster.spec, 30))
    return {each["name"]: each["restarts"] for each in status["processes"]}


def test_frozen_service_is_restarted_but_a_paused_service_is_not(shared):
    restarts = restarts_of(shared)["controller"] + 1
    paused = service_faults.pause(shared.spec, "scheduler")
    service_faults.freeze(shared.spec, "controller")
    assert "unresponsive" in states_until(shared, "controller", state="ready", restarts=restarts)
    found = shared.processes()
    assert found["controller"]["detail"] == "hung: killed by the supervisor"
    assert (found["scheduler"]["state"], found["scheduler"]["pid"]) == ("paused", paused)
    service_faults.resume(shared.spec, "scheduler")
    states_until(shared, "scheduler", state="ready", pid=paused)


@pytest.mark.quick
def test_services_killed_together_are_all_restarted(shared):
    """One service is restarted after another has closed its pipe but before it is reaped."""
    names = ("apiserver", "controller", "scheduler", "proxy")
    for _ in range(3):
        before = restarts_of(shared)
        for name in names:
            shared.kill(name)
        for name in names:
            restarts = before[name] + 1
            states_until(shared, name, state="ready", restarts=restarts, detail="killed by SIGKILL")


def test_polling_the_status_leaks_no_descriptors(shared):
    descriptors = f"/proc/{run_dir.supervisor_pid(shared.spec.run)}/fd"
    before = len(os.listdir(descriptors))
    for _ in range(100):
        next(control.statuses(shared.spec, 30))
    assert len(os.listdir(descriptors)) < before + 5


def test_services_keep_their_settings_when_the_supervisor_dies_during_up(tmp_path):
    cluster = LocalCluster(tmp_path / "c", runtime="fake")
    settings = {"PYBERNETES_NODEAGENT_REGISTER_NODE": "false"}  # so `up` waits until the kill
    env = {**os.environ, **settings, "PYBERNETES_TRANSPORT": "grpcio"}
    try:
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        with subprocess.Popen(cluster.up_command, env=env, **pipes) as up:
            assert b" is ready" in up.stdout.readline()
            service_faults.kill(cluster.spec, "supervisor")
            assert up.wait() == 1
            errors = [line for line in up.stderr if b"still starting the cluster" not in line]
            assert errors == [b"pybernetes: the supervisor was killed by SIGKILL\n"]
        assert launch.read(cluster.spec).settings.items() >= settings.items()
        assert cluster.spec.transport == "grpcio"
    finally:
        cluster.down()


def test_status_works_without_a_supervisor_and_up_restores_its_settings(tmp_path):
    cluster = LocalCluster(tmp_path / "c")
    cluster.data_dir.mkdir(mode=0o755)
    data_dir_flag = f"--data-dir={cluster.data_dir}"
    setting = "PYBERNETES_APISERVER_DISABLE_ADMISSION_PLUGINS"
    cluster.up(env={**os.environ, setting: "ServiceAccount"})
    try:
        assert cluster.data_dir.stat().st_mode & 0o777 == 0o700
        container = start_pod(cluster)
        before = cluster.processes()
        assert f"{setting}: this cluster is running with another value" in failing(
            "up", data_dir_flag, env={**os.environ, setting: "LimitRanger"}
        )
        service_faults.kill(cluster.spec, "supervisor")
        service_faults.kill(cluster.spec, "scheduler")
        service_faults.freeze(cluster.spec, "controller")
        assert "The supervisor is dead" in failing("status", data_dir_flag)
        assert {name: (x["state"], x["pid"]) for name, x in cluster.processes().items()} == {
            **{name: ("unsupervised", x["pid"]) for name, x in before.items()},
            "scheduler": ("stopped", 0),
        }
        cluster.up()
        # the old proxy exits once it has drained
        assert wait_gone(before["proxy"]["pid"], 60)
        assert all(wait_gone(each["pid"], 0) for each in before.values())
        assert container_of(cluster) == container
        dry_run = cluster.kubectl_json("run", "other", "--image=shell:1", "--dry-run=server")
        assert "volumes" not in dry_run["spec"]  # no token: the plugin is still disabled
        run_dir.end([run_dir.supervisor_pid(cluster.spec.run)], 60)  # simulate a reboot
        cluster.up()
        dry_run = cluster.kubectl_json("run", "other", "--image=shell:1", "--dry-run=server")
        assert "volumes" not in dry_run["spec"]
        service_faults.freeze(cluster.spec, "supervisor")
        assert "The supervisor does not respond" in failing("status", data_dir_flag)
    finally:
        cluster.down()
    assert failing("status", data_dir_flag) == "The cluster is down.\n"
    assert launch.read(cluster.spec).settings == {}


@pytest.mark.invariant
def test_after_a_package_upgrade_up_runs_the_new_code_and_pods_keep_running(tmp_path):
    installed = tmp_path / "site-packages" / "pybernetes"
    shutil.copytree(Path(pybernetes.__file__).parent, installed)
    command = (sys.executable, "-P", "-m", "pybernetes")
    env = {**os.environ, "PYTHONPATH": str(installed.parent)}
    cluster = LocalCluster(tmp_path / "c")
    run(*command, *cluster.up_command[1:], env=env)
    try:
        cluster.load(shell_image.archive())
        container = start_pod(cluster)
        assert "has changed" not in run(*command, *cluster.up_command[1:], env=env)
        source = installed / "services" / "proxy" / "__main__.py"
        source.write_text(source.read_text().replace("    try:", "    print('new code')\n    try:"))
        status = run(*command, "status", f"--data-dir={cluster.data_dir}", env=env)
        assert "The package has changed" in status
        output = run(*command, *replace(cluster, nodes=2).up_command[1:], env=env)
        assert "restarting the services" in output
        assert "node node-2 is Ready" in output
        until_logged((cluster.spec.logs / "proxy.log").read_text, "new code")
        assert container_of(cluster) == container
    finally:
        cluster.down()


@pytest.mark.invariant
@pytest.mark.needs("root")
def test_a_cluster_survives_a_full_disk_and_recovers_by_itself(tmp_path):
    with (
        small_disk(tmp_path / "disk", 128) as disk,
        running(LocalCluster(disk / "c", runtime="fake")) as cluster,
    ):
        cluster.kubectl("create", "configmap", "kept")
        supervisor = run_dir.supervisor_pid(cluster.spec.run)
        with service_faults.DiskFiller(disk) as filler:
            filler.fill()
            for log in cluster.spec.logs.iterdir():  # leave no space even in the last block
                os.truncate(log, 4_096)
            filler.fill()
            for name in cluster.processes():
                killed = service_faults.kill(cluster.spec, name)
                assert cluster.processes()[name]["pid"] != killed
            assert "No space left on device" in failing("up", f"--data-dir={disk / 'other'}")
            launch.forget(cluster.spec)  # simulate a cluster started by an earlier release
            filler.fill()
            assert "No space left on device" in failing("up", f"--data-dir={cluster.data_dir}")
        assert run_dir.supervisor_pid(cluster.spec.run) == supervisor
        for name in cluster.processes():
            states_until(cluster, name, state="ready")
        cluster.kubectl("create", "configmap", "again")
        cluster.kubectl("get", "configmap", "kept")


def shell(cluster, script):
    """Run the commands of docs/backup.md that follow a comment."""
    page = (ROOT / "docs" / "backup.md").read_text()
    commands = page.partition(f"# {script}\n")[2].partition("```")[0]
    assert commands
    env = {
        **os.environ,
        "PYBERNETES_DATA_DIR": str(cluster.data_dir),
        "PATH": f"{PYBERNETES.parent}{os.pathsep}{os.environ['PATH']}",
    }
    return run("bash", "-euc", f"cd {cluster.data_dir.parent}\n{commands}", env=env)


@pytest.mark.invariant
@pytest.mark.needs("etcdctl")
@pytest.mark.parametrize("lost", ["store-2", "store-2/wal"])
def test_startup_fails_after_store_data_loss_and_documented_recovery_works(tmp_path, lost):
    with running(LocalCluster(tmp_path / "c", stores=3)) as cluster:
        data_dir_flag = f"--data-dir={cluster.data_dir}"
        cluster.kubectl("create", "configmap", "kept")
        shell(cluster, "Back up")
        cluster.down()
        shutil.rmtree(cluster.data_dir / lost)
        assert "store-2 failed to start" in failing("up", data_dir_flag)
        cluster.kubectl("get", "configmap", "kept")
        shell(cluster, "Replace store-2")
        cluster.down()
        for name in ("store-1", "store-3"):
            shutil.rmtree(cluster.data_dir / name)
        assert f"the store's data is missing from {cluster.data_dir}/store-1, " in failing(
            "up", data_dir_flag
        )
        shell(cluster, "Restore")
        cluster.kubectl("get", "configmap", "kept")


def test_up_replaces_deleted_credentials_of_a_running_cluster_but_no_signing_key(tmp_path):
    with running(LocalCluster(tmp_path / "c")) as cluster:
        for name in ("kubeconfig", "pki/scheduler.key"):
            (cluster.data_dir / name).unlink()
        cluster.up()
        cluster.kubectl("get", "nodes")
        assert (cluster.data_dir / "pki/scheduler.key").exists()
        (cluster.data_dir / "pki/sa.key").unlink()
        assert "sa.key is missing" in failing(*cluster.up_command[1:])


def test_stopped_cluster_keeps_its_cidrs_and_rejects_an_empty_store(tmp_path):
    with running(LocalCluster(tmp_path / "c")) as cluster:
        cluster.down()
        with running(LocalCluster(tmp_path / "other")) as other:
            assert other.spec.pod_cidr != cluster.spec.pod_cidr
        shutil.rmtree(cluster.data_dir / "store-1")
        (cluster.data_dir / "store-1").mkdir()  # simulate a mount point whose disk is not mounted
        assert "restore a backup" in failing("up", f"--data-dir={cluster.data_dir}")
        assert list((cluster.data_dir / "store-1").iterdir()) == []


def test_the_chaos_command_reports_its_faults_and_refuses_bad_input(shared):
    before = restarts_of(shared)["proxy"]
    chaos = ("chaos", f"--data-dir={shared.data_dir}")
    for flag, message in (
        ("--targets=prxy", 'Unsupported value: "prxy": the processes of this cluster:'),
        ("--faults=kill,melt", '--faults: Unsupported value: "melt"'),
        ("--seconds=nan", "--seconds: Invalid value: nan"),
        (f"--url=http://127.0.0.1:{free_port()}", "fails before any fault"),
    ):
        assert message in failing(*chaos, flag)
    output = run(PYBERNETES, *chaos, "--seconds=2", "--seed=1", "--faults=kill", "--targets=proxy")
    assert re.search(r"^kill proxy +1 +[\d.]+ s +[\d.]+ s +0\nall +1 .* 0 of \d+$", output, re.M)
    assert shared.processes()["proxy"]["restarts"] == before + 1


def test_the_disk_fault_refuses_the_root_file_system():
    with pytest.raises(ClusterError, match="needs a dedicated file system"):
        service_faults.check_disk(Path("/"))

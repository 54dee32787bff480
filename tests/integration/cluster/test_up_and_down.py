"""`pybernetes up` and `down`: persistence, rejected flags and cleanup."""

import json
import os
import signal
import socket
import subprocess
from base64 import b64decode
from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.cluster import run_dir
from pybernetes.cluster.spec import ClusterError, save
from pybernetes.linux.pids import wait_gone
from pybernetes.operations.start.up import bring_up
from tests.support.local_cluster import PYBERNETES, LocalCluster, attempt, failing, run, running
from tests.support.traces import interfaces, traces

IDLE_MIB_MAX = 205
"""Anonymous memory on h2."""


def pids_of(cluster: LocalCluster) -> dict[str, int]:
    return {name: process["pid"] for name, process in cluster.processes().items()}


@pytest.mark.core
@pytest.mark.needs("ip")
def test_second_up_preserves_objects_and_down_cleans_up(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path / "c")
    cluster.up()
    try:
        cluster.kubectl("create", "configmap", "kept", "--from-literal=a=b")
        cluster.kubectl("run", "brief", "--image=shell:1", "--command", "--", "sleep", "900")
        cluster.kubectl("wait", "pod/brief", "--for=condition=Ready", "--timeout=60s")
        first = cluster.kubectl_json("get", "pod", "brief")["status"]["podIP"]
        cluster.kubectl("run", "sleeper", "--image=shell:1", "--command", "--", "sleep", "900")
        cluster.kubectl("wait", "pod/sleeper", "--for=condition=Ready", "--timeout=60s")
        cluster.kubectl("delete", "pod", "brief", "--now")
        spec = cluster.spec
        links = interfaces(spec)
        assert len(traces(spec, links)) > len(links)
        cluster.down()
        assert traces(spec, links) == []
        output = cluster.up()
        assert "node node-1 is Ready" in output
        assert cluster.kubectl_json("get", "configmap", "kept")["data"] == {"a": "b"}
        has_first_ip = f"--for=jsonpath={{.status.podIP}}={first}"
        cluster.kubectl("wait", "pod/sleeper", has_first_ip, "--timeout=90s")
        status = cluster.kubectl_json("get", "pod", "sleeper")["status"]
        assert status["podIPs"] == [{"ip": first}]
        cluster.kubectl("wait", "pod/sleeper", "--for=condition=Ready", "--timeout=60s")
        links |= interfaces(spec)
    finally:
        cluster.down(purge=True)
    assert traces(spec, links) == []
    assert not cluster.data_dir.exists()


@pytest.mark.invariant
def test_selected_controllers_persist_across_down(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path / "c", nodes=0, simulated_nodes=1)
    refusal = failing(*map(str, cluster.up_command[1:]), "--controllers=*,-deploy")
    assert '--controllers: "-deploy" is not in the list of known controllers' in refusal
    try:
        cluster.up("--controllers=garbagecollector,namespace-controller")
        cluster.down()
        cluster.up()
        cluster.kubectl("create", "deployment", "app", "--image=shell:1")
        cluster.settle()
        assert cluster.kubectl_json("get", "replicasets")["items"] == []
        cluster.kubectl("delete", "deployment", "app", "--cascade=foreground")
    finally:
        cluster.down(purge=True)


@pytest.mark.core
@pytest.mark.invariant
def test_up_is_idempotent_and_replaces_a_killed_supervisor(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path / "c")
    cluster.up()
    try:
        first = pids_of(cluster)
        cluster.up()
        assert pids_of(cluster) == first
        supervisor = run_dir.supervisor_pid(cluster.data_dir / "run")
        assert supervisor is not None
        os.kill(supervisor, signal.SIGKILL)
        assert wait_gone(supervisor, 10)
        with pytest.raises(ClusterError, match=r"--api-address.*run `pybernetes down`"):
            bring_up(cluster.data_dir, "", {"api_address": "127.0.0.2"}, 60)
        cluster.up()
        second = pids_of(cluster)
        assert set(second) == set(first)
        assert not set(second.values()) & set(first.values())
        for pid in first.values():
            assert wait_gone(pid, 10)
    finally:
        cluster.down(purge=True)


def test_a_running_cluster_accepts_only_node_count_changes(
    tmp_path: Path,
) -> None:
    with running(LocalCluster(tmp_path / "c")) as cluster:
        before = pids_of(cluster)
        assert "node node-2 is Ready" in replace(cluster, nodes=2).up()
        assert pids_of(cluster).items() > before.items()
        save(replace(cluster.spec, nodes=1))  # simulate an interrupted `up`
        sleep_arguments = ("--image=shell:1", "--replicas=2", "--", "sleep", "900")
        cluster.kubectl("create", "deployment", "web", *sleep_arguments)
        cluster.kubectl("rollout", "status", "deployment/web", "--timeout=60s")
        replace(cluster, nodes=1).up()
        assert pids_of(cluster) == before
        assert cluster.kubectl("get", "nodes", "-o", "name").split() == ["node/node-1"]
        cluster.kubectl("rollout", "status", "deployment/web", "--timeout=60s")
        pods = cluster.kubectl_json("get", "pods")["items"]
        assert {pod["spec"]["nodeName"] for pod in pods} == {"node-1"}
        for flag, value in (("--runtime", "fake"), ("--images", "never"), ("--api-port", "1")):
            refused = failing("up", f"--data-dir={cluster.data_dir}", f"{flag}={value}")
            assert f"{flag}: Invalid value: {value}: this cluster is running with" in refused


@pytest.mark.parametrize(("transport", "factor"), [("h2", 1), ("grpcio", 1.05)])
def test_an_idle_cluster_uses_little_memory(tmp_path: Path, transport: str, factor: float) -> None:
    cluster = LocalCluster(tmp_path / "cluster", transport=transport)
    try:
        subprocess.run(cluster.up_command, check=True)  # a fork would share the fork server's pages
        memory = cluster.memory_mib("Pss_Anon")  # the share of files depends on other processes
    finally:
        cluster.down()
    assert sum(memory.values()) < IDLE_MIB_MAX * factor, memory


def test_a_killed_service_restarts_before_its_clients_time_out(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path / "c")
    with running(cluster):
        before = pids_of(cluster)
        for name in ("apiserver", "store-1"):
            cluster.kill(name)
            cluster.kubectl("create", "configmap", name)  # must succeed without a retry
        after = cluster.processes()
        assert {name for name in before if after[name]["pid"] != before[name]} == {
            "apiserver",
            "store-1",
        }
        assert after["apiserver"]["detail"] == "killed by SIGKILL"


def test_several_named_clusters_run_concurrently(tmp_path: Path) -> None:
    home = {**os.environ, "PYBERNETES_DATA_DIR": str(tmp_path / "home")}
    names = ("default", "ci-7")
    run(PYBERNETES, "up", "--runtime=process", env=home)
    try:
        run(PYBERNETES, "up", "--runtime=process", "--name=ci-7", env=home)
        clusters = {
            each["name"]: each for each in json.loads(run(PYBERNETES, "list", "--json", env=home))
        }
        assert [clusters[name]["state"] for name in names] == ["up", "up"]
        for name in names:
            output = run(PYBERNETES, "env", f"--name={name}", env=home)
            variables = dict(
                line.removeprefix("export ").split("=", 1) for line in output.splitlines()
            )
            assert "USE_EXISTING_CLUSTER" not in variables
            grpc = json.loads(run(PYBERNETES, "status", f"--name={name}", "--json", env=home))[
                "grpc"
            ]
            assert grpc["address"] == clusters[name]["api"]
            assert grpc == {key: variables[f"PYBERNETES_GRPC_{key.upper()}"] for key in grpc}
            run("kubectl", "create", "configmap", f"of-{name}", env={**home, **variables})
            configmaps = run(
                "kubectl", "get", "configmaps", "-o", "name", env={**home, **variables}
            )
            assert configmaps.split() == ["configmap/kube-root-ca.crt", f"configmap/of-{name}"]
        files = [f"{clusters[name]['data_dir']}/kubeconfig" for name in names]
        merged = {**home, "KUBECONFIG": ":".join(files)}
        for name, context in zip(names, ("pybernetes", "pybernetes-ci-7"), strict=True):
            run("kubectl", f"--context={context}", "get", "configmap", f"of-{name}", env=merged)
        config = json.loads(run("kubectl", "config", "view", "--raw", "-ojson", env=merged))
        keys = {
            entry["name"]: b64decode(entry["user"]["client-key-data"]) for entry in config["users"]
        }
        assert {user: key.splitlines()[0] for user, key in keys.items()} == dict.fromkeys(
            ("pybernetes", "pybernetes-ci-7"), b"-----BEGIN RSA PRIVATE KEY-----"
        )
        run(PYBERNETES, "down", "--purge", env=home)  # must not affect the named cluster
        assert run(PYBERNETES, "status", "--name=ci-7", env=home).count("ready") == 6
    finally:
        for name in names:
            attempt(PYBERNETES, "down", "--purge", f"--name={name}", env=home)
    assert not (tmp_path / "home").exists()


def test_a_cluster_stops_when_its_owner_process_exits(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path / "c")
    with subprocess.Popen(["sleep", "900"]) as owner:
        cluster.up(f"--owner={owner.pid}")
        supervisor = run_dir.supervisor_pid(cluster.data_dir / "run")
        assert supervisor is not None
        owner.kill()
    assert wait_gone(supervisor, 30)
    assert run_dir.running_pids(cluster.data_dir / "run") == {}
    assert not (cluster.spec.run / run_dir.DISCARD_PODS).exists()  # logs and emptyDirs are kept
    assert "there is no such process" in failing(
        "up", f"--data-dir={cluster.data_dir}", "--owner=-1"
    )


def test_a_port_in_use_is_reported(tmp_path: Path) -> None:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        port = listener.getsockname()[1]
        message = failing("up", f"--data-dir={tmp_path / 'c'}", f"--api-port={port}")
    assert f"cannot listen on 127.0.0.1:{port}: Address already in use" in message


@pytest.mark.invariant
def test_corrupt_data_fails_startup_with_an_explanation(tmp_path: Path) -> None:
    (tmp_path / "cluster.json").write_text('{"format": 1, "stores"')
    assert "is damaged" in failing("up", f"--data-dir={tmp_path}")
    (tmp_path / "cluster.json").write_text(json.dumps({"format": 7}))
    assert "has format 7, this version reads format 1" in failing("up", f"--data-dir={tmp_path}")


def test_down_without_a_cluster_succeeds(tmp_path: Path) -> None:
    output = run(PYBERNETES, "down", "--purge", f"--data-dir={tmp_path}")
    assert output == f"There is no cluster in {tmp_path}; nothing to stop.\n"
    assert tmp_path.exists()


def test_a_process_that_cannot_start_is_reported_with_its_reason(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path / "c")
    cluster.up()
    cluster.down()
    for file in sorted((cluster.data_dir / "store-1").rglob("*")):
        if file.is_file():
            file.write_bytes(b"\xff" * file.stat().st_size)
    message = failing("up", f"--data-dir={cluster.data_dir}", "--timeout=60")
    assert "store-1 failed to start: exited with 1" in message
    assert run_dir.supervisor_pid(cluster.data_dir / "run") is None


def test_nodes_with_the_fake_runtime_need_no_network(tmp_path: Path) -> None:
    with running(LocalCluster(tmp_path / "cluster", runtime="fake")) as cluster:
        assert cluster.processes()["node-1"]["state"] == "ready"
        assert cluster.spec.node_ip(1).startswith("127.")

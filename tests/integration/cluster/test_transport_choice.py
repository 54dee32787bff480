"""Which gRPC transport a cluster's services use, and which every other process uses."""

import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from pybernetes.cluster import launch, run_dir
from pybernetes.component.rpc.transports import VARIABLE
from pybernetes.linux.pids import read_proc_file
from tests.support.local_cluster import LocalCluster, failing, run

GRPCIO_THREAD = "event_engine"


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[LocalCluster]:
    """A cluster that does not exist yet."""
    monkeypatch.delenv(VARIABLE, raising=False)
    new_cluster = LocalCluster(tmp_path / "c", runtime="fake")
    yield new_cluster
    new_cluster.down()


def transport_of(pid: int) -> str:
    threads = os.listdir(f"/proc/{pid}/task")
    names = [read_proc_file(pid, f"task/{thread}/comm") for thread in threads]
    return "grpcio" if f"{GRPCIO_THREAD}\n" in names else "h2"


def assert_runs_on(cluster: LocalCluster, transport: str) -> None:
    used = {name: transport_of(process["pid"]) for name, process in cluster.processes().items()}
    assert used == dict.fromkeys(used, transport)
    assert cluster.spec.transport == transport
    supervisor = run_dir.supervisor_pid(cluster.spec.run)
    assert os.listdir(f"/proc/{supervisor}/task") == [str(supervisor)]


@pytest.mark.core
def test_only_a_new_cluster_gets_the_default_transport(cluster: LocalCluster) -> None:
    cluster.up()
    assert_runs_on(cluster, "grpcio")
    cluster.down()

    file = cluster.data_dir / "cluster.json"
    content = json.loads(file.read_text())
    del content["transport"], content["data_version"]
    file.write_text(json.dumps(content))
    cluster.up()
    assert_runs_on(cluster, "h2")


@pytest.mark.parametrize(("flags", "transport"), [((), "grpcio"), (("--transport=h2",), "h2")])
def test_simulated_nodes_use_the_same_default(cluster: LocalCluster, flags, transport: str) -> None:
    cluster.up("--simulated-nodes=2", *flags)
    assert_runs_on(cluster, transport)


def test_the_flag_overrides_the_variable_which_overrides_the_saved_transport(
    cluster: LocalCluster,
) -> None:
    on_h2 = {**os.environ, VARIABLE: "h2"}
    cluster.up("--transport=grpcio", env=on_h2)
    assert_runs_on(cluster, "grpcio")
    assert VARIABLE not in launch.read(cluster.spec).settings
    assert "is running with another value" in failing(*cluster.up_command[1:], env=on_h2)
    cluster.up(env={**os.environ, VARIABLE: "grpcio"})
    cluster.down()

    cluster.up(env=on_h2)
    assert_runs_on(cluster, "h2")


@pytest.mark.quick
def test_other_processes_use_grpcio_only_without_ngh2(without_ngh2: dict[str, str]) -> None:
    code = "from pybernetes.component.rpc.transports import chosen_pair; print(chosen_pair())"
    assert run(sys.executable, "-c", code, env={**os.environ, VARIABLE: ""}) == "h2\n"
    assert run(sys.executable, "-c", code, env={**without_ngh2, VARIABLE: ""}) == "grpcio\n"

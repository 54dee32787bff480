"""The store's monitoring endpoints: metrics with etcd's names, health and readiness."""

import json
import os
import urllib.request
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.testing.ports import free_port
from tests.support.http_client import fetch
from tests.support.local_cluster import LocalCluster
from tests.support.local_store import LocalStore, local_store

TIMEOUT_S = 30.0


@pytest.fixture(params=["h2", "grpcio"])
def store(tmp_path: Path, request, monkeypatch) -> Iterator[LocalStore]:
    monkeypatch.setenv("PYBERNETES_TRANSPORT", request.param)
    with local_store(tmp_path, "--quota-backend-bytes=100000", members=3, start=False) as store:
        for member in store.members:
            member.flags += (f"--metrics-listen=127.0.0.1:{free_port()}",)
        store.start()
        yield store


def http_request(store: LocalStore, number: int, path: str, method: str = "GET") -> tuple[int, str]:
    address = store.members[number].flags[-1].partition("=")[2]
    request = urllib.request.Request(f"http://{address}{path}", method=method)
    return fetch(request, timeout_s=TIMEOUT_S)


def metrics(store: LocalStore, number: int = 0) -> dict[str, float]:
    status, text = http_request(store, number, "/metrics")
    assert status == 200
    lines = (line.rpartition(" ") for line in text.splitlines() if not line.startswith("#"))
    return {name: float(value) for name, _, value in lines}


@pytest.mark.needs("etcdctl")
def test_metrics_have_etcd_names_and_track_operations(store: LocalStore) -> None:
    before = metrics(store)
    for number in range(5):
        store.etcdctl("put", f"k{number}", "v")
    store.etcdctl("del", "k0")
    store.etcdctl("get", "k1")
    after = metrics(store)
    assert sum(metrics(store, number)["etcd_server_is_leader"] for number in range(3)) == 1
    assert after["etcd_server_has_leader"] == 1
    assert after["etcd_server_leader_changes_seen_total"] >= 1
    assert after["etcd_server_quota_backend_bytes"] == 100_000
    assert after["etcd_debugging_mvcc_keys_total"] == 4
    assert after["etcd_debugging_mvcc_current_revision"] == 7
    increase = {name: value - before.get(name, 0) for name, value in after.items()}
    assert increase["etcd_mvcc_put_total"] == increase["etcd_debugging_mvcc_put_total"] == 5
    assert increase["etcd_mvcc_delete_total"] == 1
    for name in (
        "etcd_server_proposals_committed_total",
        "etcd_server_proposals_applied_total",
        "etcd_mvcc_db_total_size_in_bytes",
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "etcd_disk_wal_fsync_duration_seconds_count",
    ):
        assert increase[name] > 0
    for name in (
        "etcd_server_is_learner",
        "etcd_server_proposals_pending",
        "etcd_server_proposals_failed_total",
        "etcd_debugging_mvcc_watcher_total",
        "etcd_debugging_mvcc_slow_watcher_total",
        "etcd_debugging_mvcc_events_total",
        "etcd_mvcc_txn_total",
        "process_cpu_seconds_total",
        "process_open_fds",
    ):
        assert name in after


@pytest.mark.needs("etcdctl")
def test_grpc_calls_are_counted_by_method_and_code_as_in_etcd(
    store: LocalStore,
) -> None:
    single_member = LocalStore(store.members[:1])
    before = metrics(store)
    for number in range(3):
        single_member.etcdctl("put", f"k{number}", "v")
    with pytest.raises(AssertionError, match="requested lease not found"):
        single_member.etcdctl("put", "k", "v", "--lease=1234")
    after = metrics(store)
    put = 'grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put"'
    by_code = {
        code: name
        for code in ("OK", "NotFound")
        for name in after
        if name.startswith("grpc_server_handled_total{")
        and all(label in name for label in (*put.split(","), f'grpc_code="{code}"'))
    }
    increase = {code: after[name] - before.get(name, 0) for code, name in by_code.items()}
    assert increase == {"OK": 3, "NotFound": 1}
    watch = [name for name in after if name.startswith("grpc_server_started_total{")]
    assert any('grpc_type="bidi_stream"' in name and "Watch" in name for name in watch)


def test_healthy_member_passes_health_livez_and_readyz(store: LocalStore) -> None:
    status, text = http_request(store, 0, "/health")
    assert (status, json.loads(text)) == (200, {"health": "true", "reason": ""})
    assert http_request(store, 0, "/livez") == http_request(store, 0, "/readyz") == (200, "ok\n")
    assert http_request(store, 0, "/readyz?verbose")[1].splitlines() == [
        "[+]data_corruption ok",
        "[+]serializable_read ok",
        "[+]linearizable_read ok",
        "ok",
    ]
    assert http_request(store, 0, "/readyz/linearizable_read?verbose")[1].splitlines() == [
        "[+]linearizable_read ok",
        "ok",
    ]
    assert json.loads(http_request(store, 0, "/version")[1])["etcdserver"].startswith("3.")
    assert http_request(store, 0, "/nowhere")[0] == 404
    assert http_request(store, 0, "/health", "POST")[0] == 405


@pytest.mark.needs("etcdctl")
def test_alarm_fails_health_unless_excluded(store: LocalStore) -> None:
    with pytest.raises(AssertionError, match="database space exceeded"):
        store.etcdctl("put", "k", "x" * 101_000)
    status, text = http_request(store, 1, "/health")
    assert (status, json.loads(text)["reason"]) == (503, "ALARM NOSPACE")
    assert http_request(store, 1, "/health?exclude=NOSPACE")[0] == 200
    assert http_request(store, 1, "/readyz")[0] == 200
    assert any(name.startswith("etcd_debugging_server_alarms{") for name in metrics(store, 1))


def test_member_without_quorum_is_live_but_not_ready(store: LocalStore) -> None:
    for member in store.members[1:]:
        member.kill()
    reason = ""
    while reason != "RAFT NO LEADER":  # until it detects the lost leader, a read can only time out
        status, text = http_request(store, 0, "/health")
        reason = json.loads(text)["reason"]
        assert (status == 503) == bool(reason)
    assert http_request(store, 0, "/health?serializable=true")[0] == 200
    assert http_request(store, 0, "/livez") == (200, "ok\n")
    status, text = http_request(store, 0, "/readyz")
    assert status == 503
    assert "[-]linearizable_read failed: etcdserver: no leader" in text
    assert http_request(store, 0, "/readyz?exclude=linearizable_read") == (200, "ok\n")
    assert metrics(store)["etcd_server_has_leader"] == 0


def test_up_keeps_the_metrics_address_from_env_when_adding_a_node(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path / "c", runtime="fake")
    address = f"127.0.0.1:{free_port()}"
    environment = {**os.environ, "PYBERNETES_STORE_METRICS_LISTEN": address}
    try:
        cluster.up(env=environment)
        pid = cluster.processes()["store-1"]["pid"]
        replace(cluster, nodes=2).up()
        assert cluster.processes()["store-1"]["pid"] == pid
        with urllib.request.urlopen(f"http://{address}/livez", timeout=TIMEOUT_S) as response:
            assert response.read() == b"ok\n"
    finally:
        cluster.down(purge=True)

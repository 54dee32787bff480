"""A cluster's store accepts only the certificates of the API server and the health check."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from pybernetes.component.tls import TlsFiles, channel_credentials
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from tests.support.local_cluster import LocalCluster, running

TIMEOUT_S = 5.0


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    with running(LocalCluster(tmp_path / "c")) as cluster:
        yield cluster


def read(cluster: LocalCluster, directory: str, name: str) -> grpc.StatusCode:
    """Read from the store with one of the cluster's certificates; return the status code."""
    pki = cluster.data_dir / "pki"
    files = TlsFiles(
        pki / "etcd" / "ca.crt", pki / directory / f"{name}.crt", pki / directory / f"{name}.key"
    )
    port = json.loads((cluster.data_dir / "cluster.json").read_text())["ports"]["store-1"]
    with grpc.secure_channel(f"127.0.0.1:{port}", channel_credentials(files)) as channel:
        try:
            pb_grpc.KVStub(channel).Range(pb.RangeRequest(key=b"a"), timeout=TIMEOUT_S)
        except grpc.RpcError as error:
            return error.code()
    return grpc.StatusCode.OK


def test_node_and_admin_certificates_are_rejected_by_the_store(cluster: LocalCluster) -> None:
    for name in ("apiserver-etcd-client", "healthcheck-client"):
        assert read(cluster, "etcd", name) is grpc.StatusCode.OK
    for name in ("node-1", "admin", "scheduler", "apiserver"):
        assert read(cluster, "", name) is grpc.StatusCode.UNAVAILABLE


def test_cluster_without_an_etcd_ca_gets_one_and_keeps_its_objects(
    cluster: LocalCluster,
) -> None:
    cluster.kubectl("create", "configmap", "kept", "--from-literal=a=b")
    cluster.down()
    shutil.rmtree(cluster.data_dir / "pki" / "etcd")
    cluster.up()
    assert cluster.kubectl_json("get", "configmap", "kept")["data"] == {"a": "b"}
    assert read(cluster, "", "node-1") is grpc.StatusCode.UNAVAILABLE

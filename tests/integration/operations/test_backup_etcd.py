"""Backups from etcd, and restores into it."""

import os
import shutil
import subprocess
from contextlib import contextmanager

import pytest

from pybernetes.cluster.pki import issuer
from pybernetes.cluster.spec import ClusterError
from pybernetes.component.rpc.channel import dial
from pybernetes.operations.store import etcd
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from pybernetes.rpc.etcd.kv_pb2 import KeyValue
from pybernetes.testing.ports import free_port
from tests.support.local_cluster import PYBERNETES, LocalCluster, failing, run, running
from tests.support.local_etcd import local_etcd
from tests.support.paths import ROOT

pytestmark = [pytest.mark.invariant, pytest.mark.timeout(240), pytest.mark.needs("etcd")]


@pytest.mark.parametrize("large", [3, pytest.param(60, marks=pytest.mark.long)])
async def test_keys_are_loaded_into_an_empty_etcd_and_read_at_one_revision(tmp_path, large):
    """Sixty large values exceed the size limit of a gRPC message."""
    keys = [KeyValue(key=b"/registry/a/%04d" % i, value=b"v", lease=i % 3) for i in range(1_100)]
    keys += [KeyValue(key=b"/registry/b/%02d" % i, value=bytes(1_400_000)) for i in range(large)]
    with local_etcd(tmp_path) as (member,):
        servers = etcd.Servers((f"127.0.0.1:{free_port()}", member.listen), None)
        async with etcd.connect(servers) as store:
            await store.load("one", [KeyValue(key=b"/registry/of-the-first-attempt")], {})
            await store.load("one", keys, {1: 600, 2: 9_000})
            with pytest.raises(ClusterError, match="not empty"):
                await store.load("another", keys, {})
        entries = []
        async with etcd.connect(servers) as store, dial(member.listen, None) as channel:
            async for page in store.pages(etcd.REGISTRY):
                entries += page
                everything = pb.DeleteRangeRequest(key=b"\0", range_end=b"\0")
                await pb_grpc.KVStub(channel).DeleteRange(everything)
            ttls = await store.time_to_live(each.lease for each in entries[1:3])
    assert [(item.key, item.value) for item in entries] == [(item.key, item.value) for item in keys]
    assert [bool(item.lease) for item in entries] == [bool(item.lease) for item in keys]
    assert 0 < ttls[entries[1].lease] <= 600 < ttls[entries[2].lease] <= 9_000


@contextmanager
def etcd_with_tls(directory):
    """Run etcd with TLS and yield its URL. The client may use only the keys under /registry/.

    The client certificate files are named as in docs/backup.md.
    """
    ca = issuer.make_ca(directory / "ca")
    shutil.copy(ca.file, directory / "etcd-ca.crt")
    client = issuer.issue(ca, "etcd-client", (), (), directory)
    issuer.issue(ca, "reader", (), (), directory)
    files = issuer.issue(ca, "etcd", (), ("127.0.0.1",), directory)
    url = f"https://127.0.0.1:{free_port()}"
    flags = (
        f"--listen-client-urls={url}",
        f"--advertise-client-urls={url}",
        f"--cert-file={files.cert}",
        f"--key-file={files.key}",
        f"--trusted-ca-file={ca.file}",
        "--client-cert-auth",
        f"--listen-peer-urls=http://127.0.0.1:{free_port()}",
    )
    with subprocess.Popen(("etcd", *flags), cwd=directory, stderr=subprocess.DEVNULL) as process:
        try:
            tls = (f"--cacert={ca.file}", f"--cert={client.cert}", f"--key={client.key}")
            for command in (
                "put /others/key value",
                "user add root --no-password",
                "user grant-role root root",
                "role add pybernetes",
                "role grant-permission pybernetes --prefix readwrite /registry/",
                "user add etcd-client --no-password",
                "user grant-role etcd-client pybernetes",
                "role add reader",
                "role grant-permission reader --prefix read /registry/",
                "user add reader --no-password",
                "user grant-role reader reader",
                "auth enable",
            ):
                run(
                    "etcdctl", f"--endpoints={url}", *tls, "--command-timeout=60s", *command.split()
                )
            yield url
        finally:
            process.kill()


@pytest.mark.needs("kubectl", "etcdctl")
def test_the_documented_migration_to_etcd_and_back_works(tmp_path):
    page = (ROOT / "docs" / "backup.md").read_text()
    commands = page.partition("# Migrate\n")[2].partition("```")[0]
    with (
        etcd_with_tls(tmp_path) as url,
        running(LocalCluster(tmp_path / "c", runtime="fake")) as cluster,
    ):
        data_dir_flag = f"--data-dir={cluster.data_dir}"
        cluster.kubectl("create", "configmap", "before")
        as_reader = (
            f"--etcd-servers={url}",
            f"--etcd-cafile={tmp_path}/etcd-ca.crt",
            f"--etcd-certfile={tmp_path}/reader.crt",
            f"--etcd-keyfile={tmp_path}/reader.key",
        )
        assert etcd.PERMISSION_ADVICE in failing(
            "up", f"--data-dir={tmp_path / 'other'}", *as_reader
        )
        env = {
            **os.environ,
            "ETCD_SERVERS": url,
            "PYBERNETES_DATA_DIR": str(cluster.data_dir),
            "PATH": f"{PYBERNETES.parent}{os.pathsep}{os.environ['PATH']}",
        }
        run("bash", "-euc", f"cd {tmp_path}\n{commands}", env=env)
        assert "store-1" not in cluster.processes()
        cluster.kubectl("create", "configmap", "on-etcd")
        cluster.down()
        archive = str(tmp_path / "etcd.tar.gz")
        run(PYBERNETES, "backup", data_dir_flag, archive)
        assert "not empty" in failing("restore", data_dir_flag, archive, f"--etcd-servers={url}")
        run(PYBERNETES, "restore", data_dir_flag, archive)
        assert "store-1" in cluster.processes()
        cluster.kubectl("get", "configmap", "before", "on-etcd")

"""Backups from etcd, and restores into it."""

import pytest

from pybernetes.cluster.backup import etcd
from pybernetes.cluster.spec import ClusterError
from pybernetes.component.rpc_channel import dial
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from pybernetes.rpc.etcd.kv_pb2 import KeyValue
from pybernetes.testing.local_etcd import local_etcd
from pybernetes.testing.ports import free_port

pytestmark = [pytest.mark.timeout(240), pytest.mark.needs("etcd")]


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
        found = []
        async with etcd.connect(servers) as store, dial(member.listen, None) as channel:
            async for page in store.pages(etcd.REGISTRY):
                found += page
                everything = pb.DeleteRangeRequest(key=b"\0", range_end=b"\0")
                await pb_grpc.KVStub(channel).DeleteRange(everything)
            left = await store.time_to_live(each.lease for each in found[1:3])
    assert [(it.key, it.value) for it in found] == [(it.key, it.value) for it in keys]
    assert [bool(it.lease) for it in found] == [bool(it.lease) for it in keys]
    assert 0 < left[found[1].lease] <= 600 < left[found[2].lease] <= 9_000

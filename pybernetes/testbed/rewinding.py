"""Returns a running cluster to an earlier state, which is much cheaper than starting another.

Components keep some state in memory, by UID. So only what they must handle anyway is undone: new
objects are deleted, as by force, and objects that no component reconciles get their old content.
After any other change, such as a deleted object or a scaled Deployment, a rewind fails.
"""

import re
from collections.abc import Sequence
from contextlib import AsyncExitStack
from typing import Any

import grpc

from pybernetes.client.settle import Components, NotSettledError
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.rpc_channel import dial
from pybernetes.machinery.errors import ApiError
from pybernetes.operations.backup import etcd, stores
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from pybernetes.rpc.etcd.kv_pb2 import KeyValue

CHANGES_MAX = 1_000
"""With more changed keys, a new cluster is about as cheap."""
ROUNDS_MAX = 4
"""A controller may replace a deleted object before it sees that the owner is deleted too."""
SETTLE_S = 20.0

HEARTBEATS = b"/registry/coordination.k8s.io/leases/kube-node-lease/"
PLAIN_DATA = re.compile(
    rb"/registry/(configmaps|secrets|coordination\.k8s\.io|[^/]+\.[^/]+(?<!\.k8s\.io))/"
)
"""The keys of ConfigMaps, Secrets, Leases, and custom resources outside Kubernetes' own groups."""
CONTAINERS = (b"/registry/namespaces/", b"/registry/apiextensions.k8s.io/")
"""The keys that are deleted after their contents."""


class Rewinder:
    """Undoes changes through a cluster's store. No client may be writing meanwhile."""

    def __init__(self, kv: Any, components: Components) -> None:
        self._kv = kv
        self._components = components
        self._revision = self._count = 0

    @classmethod
    async def of(
        cls, spec: ClusterSpec, components: Components, held: AsyncExitStack
    ) -> "Rewinder":
        """Remember the current state of a settled cluster; stay connected until `held` closes."""
        servers = stores.servers(spec)
        channel = await held.enter_async_context(dial(servers.addresses[0], servers.tls))
        rewinder = cls(pb_grpc.KVStub(channel), components)
        current = await rewinder._range(count_only=True)
        rewinder._revision, rewinder._count = current.header.revision, current.count
        return rewinder

    async def rewind(self) -> bool:
        """Return whether the cluster is now settled, with exactly the remembered objects."""
        try:
            for number in range(ROUNDS_MAX):
                current = await self._range(min_mod_revision=self._revision + 1, limit=CHANGES_MAX)
                writes = None if current.more else await self._undoing(current.kvs, current.count)
                if writes is None:
                    return False
                if number and not writes:
                    self._revision = current.header.revision  # older ones get compacted
                    return True
                for start in range(0, len(writes), etcd.TXN_KEYS):
                    batch = pb.TxnRequest(success=writes[start : start + etcd.TXN_KEYS])
                    await self._kv.Txn(batch, timeout=etcd.CALL_S)
                await self._components.settle(SETTLE_S, ignore_blocked=True)
        except (grpc.RpcError, ApiError, NotSettledError):  # too large, compacted, busy or crashed
            return False
        return False

    async def _undoing(self, changed: Sequence[KeyValue], count: int) -> list[pb.RequestOp] | None:
        """Return the writes that undo the changes, or None if there are none that can."""
        added = [each for each in changed if each.create_revision > self._revision]
        if count - len(added) != self._count:
            return None
        writes = []
        for each in changed:
            if each.create_revision <= self._revision and not each.key.startswith(HEARTBEATS):
                request = pb.RangeRequest(key=each.key, revision=self._revision)
                (old,) = (await self._kv.Range(request, timeout=etcd.CALL_S)).kvs
                if not PLAIN_DATA.match(each.key):
                    return None
                if old.value != each.value:
                    put = pb.PutRequest(key=old.key, value=old.value)
                    writes.append(pb.RequestOp(request_put=put))
        added.sort(key=lambda each: (each.key.startswith(CONTAINERS), each.create_revision))
        deletions = (pb.DeleteRangeRequest(key=each.key) for each in added)
        return [*writes, *(pb.RequestOp(request_delete_range=each) for each in deletions)]

    async def _range(self, **options: Any) -> Any:
        request = pb.RangeRequest(key=etcd.REGISTRY[0], range_end=etcd.REGISTRY[1], **options)
        return await self._kv.Range(request, timeout=etcd.CALL_S)

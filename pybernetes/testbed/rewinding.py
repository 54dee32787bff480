"""Returns a running cluster to an earlier state, which is much cheaper than starting another.

A rewind writes directly to the store while the components keep running. They hold state in memory,
by UID, so a rewind makes only two kinds of write, which they must cope with anyway. It deletes new
objects, as a forced deletion would. And it restores the old content of *plain data*: objects that
no component reconciles. If anything else has changed, for example if an object was deleted or a
Deployment was scaled, the rewind fails.

A rewind alternates between undoing changes and waiting for the cluster to settle, until a settled
cluster has nothing to undo.
"""

import re
from collections.abc import Sequence
from contextlib import AsyncExitStack
from typing import Any

import grpc
import orjson

from pybernetes.client.settle import Components, NotSettledError
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery.errors import ApiError
from pybernetes.operations.store import etcd, stores
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from pybernetes.rpc.etcd.kv_pb2 import KeyValue
from pybernetes.services.apiserver.controllers.flow_control import MANAGER, STATUS_MANAGER

CHANGES_MAX = 1_000
"""The most changed keys to undo. With more, a new cluster is about as cheap."""
ROUNDS_MAX = 5
"""How often changes are undone before a rewind gives up.

A controller may replace a deleted object before it sees that the owner is deleted too.
"""
SETTLE_S = 20.0

HOUSEKEEPING_PREFIXES = (
    b"/registry/coordination.k8s.io/leases/kube-node-lease/",
    b"/registry/storage.k8s.io/csinodes/",
    b"/registry/flowcontrol.apiserver.k8s.io/",
)
"""The prefixes of the keys that our own services write even after the cluster has settled."""
HOUSEKEEPING_MANAGERS = frozenset({"nodeagent", "simulated-nodes", MANAGER, STATUS_MANAGER})
"""The field managers of those writes. The imported two are the API server's, for flow control."""
_TIMES = re.compile(rb'"(lastHeartbeatTime|time)":"[^"]*"')
"""Matches the timestamps in a Node's JSON that a heartbeat changes."""
DELETED_LAST = (b"/registry/namespaces/", b"/registry/apiextensions.k8s.io/")
"""The prefixes of Namespaces and CRDs, which are deleted after their contents."""


def is_housekeeping(key: bytes, value: bytes) -> bool:
    """Return whether only our services have written an object, as they do in an idle cluster."""
    if not key.startswith(HOUSEKEEPING_PREFIXES):
        return False
    entries = orjson.loads(value)["metadata"].get("managedFields", ())
    managers = {entry.get("manager") for entry in entries}
    return bool(managers) and managers <= HOUSEKEEPING_MANAGERS


def is_heartbeat(key: bytes, old: bytes, new: bytes) -> bool:
    """Return whether a change is only a Node's periodic status report."""
    return key.startswith(b"/registry/nodes/") and _TIMES.sub(b"", old) == _TIMES.sub(b"", new)


def is_plain_data(key: bytes) -> bool:
    """Return whether a key is a ConfigMap, a Secret, a leader's Lease or a third party's CR."""
    group = key.split(b"/")[2]  # /registry/GROUP/..., or the plural in the core group
    if b"." in group and not group.endswith(b".k8s.io"):
        return True
    return group in (b"configmaps", b"secrets", b"coordination.k8s.io")


class Rewinder:
    """Undoes changes through a cluster's store. No client may be writing meanwhile."""

    def __init__(self, kv: Any, components: Components) -> None:
        self._kv = kv
        self._components = components
        self._revision = 0
        """The store's revision in the remembered state."""
        self._key_count = 0
        """The number of keys in the remembered state."""

    @classmethod
    async def of(
        cls, spec: ClusterSpec, components: Components, exit_stack: AsyncExitStack
    ) -> Rewinder:
        """Remember the current state of a settled cluster; `exit_stack` closes the connection."""
        servers = stores.servers(spec)
        channel = await exit_stack.enter_async_context(dial(servers.addresses[0], servers.tls))
        rewinder = cls(pb_grpc.KVStub(channel), components)
        current = await rewinder._read_registry(count_only=True)
        rewinder._revision = current.header.revision
        rewinder._key_count = current.count
        return rewinder

    async def rewind(self) -> bool:
        """Undo all changes. Return whether the cluster has settled with the remembered objects."""
        try:
            for round_number in range(ROUNDS_MAX):
                current = await self._read_registry(
                    min_mod_revision=self._revision + 1, limit=CHANGES_MAX
                )
                if current.more:
                    return False
                writes = await self._plan_undo(current.kvs, current.count)
                if writes is None:
                    return False
                has_settled = round_number > 0  # each round ends by waiting for that
                if has_settled and not writes:
                    # Remember this equal state instead, since older revisions get compacted.
                    self._revision = current.header.revision
                    self._key_count = current.count
                    return True
                for start in range(0, len(writes), etcd.TXN_KEYS):
                    batch = pb.TxnRequest(success=writes[start : start + etcd.TXN_KEYS])
                    await self._kv.Txn(batch, timeout=etcd.CALL_S)
                await self._components.settle(SETTLE_S, ignore_blocked=True)
        except grpc.RpcError, ApiError, NotSettledError:  # too large, compacted, busy or crashed
            return False
        return False

    async def _plan_undo(
        self, changed: Sequence[KeyValue], count: int
    ) -> list[pb.RequestOp] | None:
        """Return the writes that undo some changes; None if they cannot be undone.

        `count` is the number of all keys in the registry. etcd counts them regardless of the
        revision filter that selected `changed`.
        """
        added_count = sum(record.create_revision > self._revision for record in changed)
        if count - added_count != self._key_count:  # something was deleted
            return None
        writes = []
        contents_first = sorted(
            changed,
            key=lambda record: (record.key.startswith(DELETED_LAST), record.create_revision),
        )
        for record in contents_first:
            if is_housekeeping(record.key, record.value):
                continue
            if record.create_revision > self._revision:
                deletion = pb.DeleteRangeRequest(key=record.key)
                writes.append(pb.RequestOp(request_delete_range=deletion))
                continue
            request = pb.RangeRequest(key=record.key, revision=self._revision)
            (old,) = (await self._kv.Range(request, timeout=etcd.CALL_S)).kvs
            if is_plain_data(record.key):
                if old.value != record.value:
                    put = pb.PutRequest(key=old.key, value=old.value)
                    writes.append(pb.RequestOp(request_put=put))
            elif not is_heartbeat(record.key, old.value, record.value):
                return None
        return writes

    async def _read_registry(self, **options: Any) -> Any:
        """Read the keys under /registry/. `options` are fields of etcd's RangeRequest."""
        start, end = etcd.REGISTRY
        request = pb.RangeRequest(key=start, range_end=end, **options)
        return await self._kv.Range(request, timeout=etcd.CALL_S)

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
import orjson

from pybernetes.client.settle import Components, NotSettledError
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.rpc.channel import dial
from pybernetes.machinery.errors import ApiError
from pybernetes.operations.backup import etcd, stores
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from pybernetes.rpc.etcd.kv_pb2 import KeyValue
from pybernetes.services.apiserver.controllers.flow_control import MANAGER, STATUS_MANAGER

CHANGES_MAX = 1_000
"""With more changed keys, a new cluster is about as cheap."""
ROUNDS_MAX = 5
"""A controller may replace a deleted object before it sees that the owner is deleted too."""
SETTLE_S = 20.0

UNSETTLED = (
    b"/registry/coordination.k8s.io/leases/kube-node-lease/",
    b"/registry/storage.k8s.io/csinodes/",
    b"/registry/flowcontrol.apiserver.k8s.io/",
)
"""The keys that services write even after the cluster has settled."""
SERVICES = frozenset({"nodeagent", "simulated-nodes", MANAGER, STATUS_MANAGER})
"""Their field managers."""
_TIMES = re.compile(rb'"(lastHeartbeatTime|time)":"[^"]*"')
CONTAINERS = (b"/registry/namespaces/", b"/registry/apiextensions.k8s.io/")
"""The keys that are deleted after their contents."""


def is_housekeeping(key: bytes, value: bytes) -> bool:
    """Return whether an object is one that only a service has written, at a time of its own."""
    if not key.startswith(UNSETTLED):
        return False
    entries = orjson.loads(value)["metadata"].get("managedFields", ())
    managers = {each.get("manager") for each in entries}
    return bool(managers) and managers <= SERVICES


def is_heartbeat(key: bytes, old: bytes, new: bytes) -> bool:
    """Return whether a change is only a Node's periodic status report."""
    return key.startswith(b"/registry/nodes/") and _TIMES.sub(b"", old) == _TIMES.sub(b"", new)


def is_plain_data(key: bytes) -> bool:
    """Return whether a key is a ConfigMap, a Secret, a leader's Lease or a third party's CR."""
    group = key.split(b"/")[2]
    if b"." in group and not group.endswith(b".k8s.io"):
        return True
    return group in (b"configmaps", b"secrets", b"coordination.k8s.io")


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
        rewinder._revision = current.header.revision
        rewinder._count = current.count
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
                    # older revisions get compacted
                    self._revision = current.header.revision
                    self._count = current.count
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
        added = sum(each.create_revision > self._revision for each in changed)
        if count - added != self._count:  # something was deleted
            return None
        writes = []
        for each in sorted(
            changed, key=lambda e: (e.key.startswith(CONTAINERS), e.create_revision)
        ):
            if is_housekeeping(each.key, each.value):
                continue
            if each.create_revision > self._revision:
                deletion = pb.DeleteRangeRequest(key=each.key)
                writes.append(pb.RequestOp(request_delete_range=deletion))
                continue
            request = pb.RangeRequest(key=each.key, revision=self._revision)
            (old,) = (await self._kv.Range(request, timeout=etcd.CALL_S)).kvs
            if not is_plain_data(each.key):
                if not is_heartbeat(each.key, old.value, each.value):
                    return None
            elif old.value != each.value:
                writes.append(pb.RequestOp(request_put=pb.PutRequest(key=old.key, value=old.value)))
        return writes

    async def _range(self, **options: Any) -> Any:
        request = pb.RangeRequest(key=etcd.REGISTRY[0], range_end=etcd.REGISTRY[1], **options)
        return await self._kv.Range(request, timeout=etcd.CALL_S)

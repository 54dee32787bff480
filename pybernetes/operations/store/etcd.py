"""Reads and writes all keys through the etcd API, on our store or on etcd."""

import asyncio
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager
from itertools import groupby

import grpc

from pybernetes.cluster.spec import ClusterError
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from pybernetes.rpc.etcd.kv_pb2 import KeyValue

Leases = dict[int, int]
"""The seconds that each lease has left, by ID."""

ALL_KEYS = (b"\0", b"\0")
"""The start and end of the range that means every key in the etcd API."""
REGISTRY = (b"/registry/", b"/registry0")
"""The range of the API server's keys; "0" is the character after "/".

An external etcd may have other keys, which are not the cluster's.
"""
RESTORE_ID_KEY = b"/registry/pybernetes-restore"
"""The key that holds the ID of the restore in progress, so that the same restore can be retried."""

PROBE_S = 5.0
"""The quorum probe timeout; longer than a leader election."""
CALL_S = 60.0
PAGE_KEYS = 512
PAGE_SHRINK_FACTOR = 8
"""A page that exceeds the message size limit is read again with this many times fewer keys."""
TXN_KEYS = 100
TXN_BYTES = 1 << 20
"""Transaction size limits, below etcd's defaults of 128 operations and 1.5 MiB."""
TTL_MIN_S = 2
PERMISSION_ADVICE = (
    "the user of the client certificate needs a role that reads and writes /registry/"
)


class Unavailable(ClusterError):
    """No server responds to a linearizable read."""


@dataclass(frozen=True, slots=True)
class Servers:
    """The addresses and TLS files of a store."""

    addresses: tuple[str, ...]
    tls: TlsFiles | None


class Connection:
    """A connection to one server that is part of a quorum."""

    def __init__(self, channel: grpc.aio.Channel, revision: int) -> None:
        self._kv_stub = pb_grpc.KVStub(channel)
        self._lease_stub = pb_grpc.LeaseStub(channel)
        self.revision = revision
        """The snapshot revision, which includes every write acknowledged before connecting."""

    async def pages(self, key_range: tuple[bytes, bytes]) -> AsyncIterator[Sequence[KeyValue]]:
        """Yield a range of keys as of `revision`, in order."""
        start, end = key_range
        limit = PAGE_KEYS
        while True:
            request = pb.RangeRequest(key=start, range_end=end, limit=limit, revision=self.revision)
            try:
                page = await self._kv_stub.Range(request, timeout=CALL_S)
            except grpc.RpcError as error:
                if error.code() != grpc.StatusCode.RESOURCE_EXHAUSTED or limit == 1:
                    raise
                limit = max(1, limit // PAGE_SHRINK_FACTOR)
                continue
            if records := [record for record in page.kvs if record.key != RESTORE_ID_KEY]:
                yield records
            if not page.more:
                return
            start = page.kvs[-1].key + b"\0"

    async def time_to_live(self, ids: Iterable[int]) -> Leases:
        """Return the seconds that leases have left; 0 for those that have expired."""
        ttls = {}
        for id in ids:
            request = pb.LeaseTimeToLiveRequest(ID=id)
            ttls[id] = max(0, (await self._lease_stub.LeaseTimeToLive(request, timeout=CALL_S)).TTL)
        return ttls

    async def count(self, key_range: tuple[bytes, bytes]) -> int:
        """Return the number of keys in a range."""
        start, end = key_range
        request = pb.RangeRequest(key=start, range_end=end, count_only=True)
        return int((await self._kv_stub.Range(request, timeout=CALL_S)).count)

    async def require_writable(self) -> None:
        """Check the right to write, without writing: etcd also authorizes the branch not taken."""
        put = pb.RequestOp(request_put=pb.PutRequest(key=RESTORE_ID_KEY))
        # A transaction without comparisons always succeeds, so this put never runs.
        await self._kv_stub.Txn(pb.TxnRequest(failure=[put]), timeout=CALL_S)

    async def _readable_range(self) -> tuple[bytes, bytes]:
        """Return the range of all keys, or REGISTRY if this user may not read the others."""
        try:
            await self.count(ALL_KEYS)
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.PERMISSION_DENIED:
                raise
            return REGISTRY
        return ALL_KEYS

    async def require_empty(self, restore_id: str) -> None:
        """Raise ClusterError if there are keys, unless the restore with this ID wrote them."""
        marker = await self._kv_stub.Range(pb.RangeRequest(key=RESTORE_ID_KEY), timeout=CALL_S)
        if [record.value for record in marker.kvs] == [restore_id.encode()]:
            return
        if count := await self.count(await self._readable_range()):
            raise ClusterError(
                f"--etcd-servers: this etcd is not empty (keys: {count}); a backup is restored only"
                " into an empty one"
            )

    async def load(
        self, restore_id: str, records: Sequence[KeyValue], ttls_by_old_id: Leases
    ) -> None:
        """Write keys and leases into an empty etcd, or over an earlier attempt of this restore.

        Each lease is granted anew, with a new ID.
        """
        await self.require_empty(restore_id)
        await self._kv_stub.Put(
            pb.PutRequest(key=RESTORE_ID_KEY, value=restore_id.encode()), timeout=CALL_S
        )
        first, last = await self._readable_range()
        # Delete what an earlier attempt has written, except for the marker.
        for start, end in ((first, RESTORE_ID_KEY), (RESTORE_ID_KEY + b"\0", last)):
            request = pb.DeleteRangeRequest(key=start, range_end=end)
            await self._kv_stub.DeleteRange(request, timeout=CALL_S)
        ordered = sorted(records, key=lambda record: (record.lease, record.mod_revision))
        for old_lease_id, group in groupby(ordered, key=lambda record: record.lease):
            new_lease_id = (
                await self._grant_lease(ttls_by_old_id[old_lease_id]) if old_lease_id else 0
            )
            try:
                for puts in _transactions(group, new_lease_id):
                    await self._kv_stub.Txn(pb.TxnRequest(success=puts), timeout=CALL_S)
            except grpc.RpcError as error:
                # If the new lease has expired already, its other keys would be deleted anyway.
                has_expired = new_lease_id and error.code() == grpc.StatusCode.NOT_FOUND
                if not has_expired:
                    raise

    async def _grant_lease(self, ttl_s: int) -> int:
        request = pb.LeaseGrantRequest(TTL=max(ttl_s, TTL_MIN_S))
        return int((await self._lease_stub.LeaseGrant(request, timeout=CALL_S)).ID)


def _transactions(records: Iterable[KeyValue], lease_id: int) -> Iterator[list[pb.RequestOp]]:
    """Yield the puts of these keys, in batches that each fit into a transaction."""
    puts: list[pb.RequestOp] = []
    batch_bytes = 0
    for record in records:
        record_bytes = len(record.key) + len(record.value)
        if puts and (len(puts) == TXN_KEYS or batch_bytes + record_bytes > TXN_BYTES):
            yield puts
            puts = []
            batch_bytes = 0
        put = pb.PutRequest(key=record.key, value=record.value, lease=lease_id)
        puts.append(pb.RequestOp(request_put=put))
        batch_bytes += record_bytes
    yield puts


@asynccontextmanager
async def connect(servers: Servers) -> AsyncIterator[Connection]:
    """Connect to the first server that has a quorum. Raises Unavailable if there is none.

    A denied permission, and any gRPC error inside the `with` block, is raised as ClusterError.
    """
    failures = []
    for address in servers.addresses:
        async with dial(address, servers.tls, keepalive=False) as channel:
            try:
                request = pb.RangeRequest(key=REGISTRY[0])
                response = await pb_grpc.KVStub(channel).Range(request, timeout=PROBE_S)
            except grpc.RpcError as error:
                if error.code() == grpc.StatusCode.PERMISSION_DENIED:
                    raise _cluster_error(address, error) from None
                failures.append(f"{address}: {error.details()}")
                continue
            try:
                yield Connection(channel, response.header.revision)
            except grpc.RpcError as error:
                raise _cluster_error(address, error) from None
            return
    raise Unavailable(f"the store does not respond, or has no quorum: {'; '.join(failures)}")


def _cluster_error(address: str, error: grpc.RpcError) -> ClusterError:
    advice = f"; {PERMISSION_ADVICE}" if error.code() == grpc.StatusCode.PERMISSION_DENIED else ""
    return ClusterError(f"the store at {address}: {error.details()}{advice}")


def has_quorum(servers: Servers) -> bool:
    """Return whether a server responds to a linearizable read."""

    async def probe() -> None:
        async with connect(servers):
            pass

    try:
        asyncio.run(probe())
    except Unavailable:
        return False
    return True

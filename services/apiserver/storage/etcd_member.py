"""The connection to one member of the store, which speaks etcd's gRPC API.

Its transactions and reads of one key share messages.
"""

import re
from typing import Any

import grpc

from pybernetes.component.rpc.batches.client import BatchingChannel
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.transports import Pair
from pybernetes.component.tls import TlsFiles
from pybernetes.contracts.batched_methods import OF_STORE, STORE_RANGE, STORE_TXN
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc

ATTEMPT_TIMEOUT_S = 1.5
"""Timeout of one attempt, after which the client fails over from a hung member."""


class Member:
    """One member of the store: its channel, and the stubs on it."""

    def __init__(self, address: str, tls: TlsFiles | None, pair: Pair | None) -> None:
        """`pair` selects the gRPC implementation, ours or grpcio; None selects the default."""
        self.address = address
        channel = dial(address, tls, pair=pair)
        self._batching = BatchingChannel(channel, OF_STORE)
        self.kv = pb_grpc.KVStub(channel)
        self.txn = self._batching.unary_unary(STORE_TXN, bytes, pb.TxnResponse.FromString)
        self.get = self._batching.unary_unary(STORE_RANGE, bytes, pb.RangeResponse.FromString)
        """A batched Range call, for one key only: a large range would delay the other calls."""
        self.lease = pb_grpc.LeaseStub(channel)
        self.watch = pb_grpc.WatchStub(channel)
        self.maintenance = pb_grpc.MaintenanceStub(channel)

    async def close(self) -> None:
        """Close the connection."""
        await self._batching.close()

    async def keep_alive(self, request: pb.LeaseKeepAliveRequest, **options: Any) -> bool:
        """Renew a lease once; return whether it exists. Raises AioRpcError."""
        call = self.lease.LeaseKeepAlive(iter([request]), **options)
        try:
            return any([reply.TTL > 0 async for reply in call])
        finally:
            call.cancel()

    async def version(self) -> tuple[int, ...]:
        """Return the etcd version that the member reports. Raises AioRpcError.

        The tuple is empty if the member refuses: etcd 3.6.0 to 3.6.11 answer only users with the
        root role.
        """
        try:
            status = await self.maintenance.Status(pb.StatusRequest(), timeout=ATTEMPT_TIMEOUT_S)
        except grpc.aio.AioRpcError as error:
            if "permission denied" not in (error.details() or ""):
                raise
            return ()
        return tuple(int(part) for part in re.findall(r"[0-9]+", status.version)[:3])

    async def problem(self) -> str:
        """Probe the member; return its error message, or "" if it is healthy."""
        try:
            await self.version()
        except grpc.aio.AioRpcError as error:
            return f"{self.address}: {error.details() or error.code().name}"
        return ""

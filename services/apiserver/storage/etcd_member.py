"""The connection to one member of the store, which speaks etcd's gRPC API.

Its `Batcher` combines concurrent small calls into one message.
"""

import re
from typing import Any

import grpc

from pybernetes.component.rpc.batches.client import Batcher
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.transports import Pair
from pybernetes.component.tls import TlsFiles
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc

ATTEMPT_TIMEOUT_S = 1.5
"""Timeout of one attempt, after which the client fails over from a hung member."""


class Member:
    """One member of the store: its channel, and the stubs on it."""

    def __init__(self, address: str, tls: TlsFiles | None, pair: Pair | None) -> None:
        """`pair` selects the gRPC implementation, ours or grpcio; None selects the default."""
        self.address = address
        self.channel = dial(address, tls, pair=pair)
        self.kv = pb_grpc.KVStub(self.channel)
        self.batcher = Batcher(self.channel, tls)
        self.txn = self.batcher.method("/etcdserverpb.KV/Txn", pb.TxnResponse.FromString)
        self.get = self.batcher.method("/etcdserverpb.KV/Range", pb.RangeResponse.FromString)
        """A batched Range call, for one key only: a large range would delay the other calls."""
        self.lease = pb_grpc.LeaseStub(self.channel)
        self.watch = pb_grpc.WatchStub(self.channel)
        self.maintenance = pb_grpc.MaintenanceStub(self.channel)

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

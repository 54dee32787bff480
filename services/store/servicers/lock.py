"""etcd's Lock service (v3lockpb.Lock): distributed locks for the store's clients."""

from pybernetes.rpc.etcd import lock_pb2 as pb
from pybernetes.rpc.etcd import lock_pb2_grpc

from ..core.check import check
from ..core.command import DeleteRange
from ..core.errors import SessionExpired
from ..keyspace.candidates import Candidates
from ..keyspace.store import Store
from .errors import Context, maps_errors

FULL_NAME = pb.DESCRIPTOR.services_by_name["Lock"].full_name


class Lock(lock_pb2_grpc.LockServicer):
    """The Lock service: exclusive locks, granted in FIFO order.

    Each client that wants a lock is a *candidate*: a key under the lock's name, attached to the
    client's lease. The oldest candidate holds the lock.
    """

    def __init__(self, store: Store, candidates: Candidates) -> None:
        self._store = store
        self._candidates = candidates

    @maps_errors
    async def Lock(self, request: pb.LockRequest, context: Context) -> pb.LockResponse:
        """Wait for a lock; a cancelled call leaves the queue."""
        candidate = await self._candidates.enter(request.name, request.lease, value=b"")
        revision: int | None = candidate.revision
        if not candidate.is_first:
            revision = await self._candidates.wait_until_first(candidate)
        if revision is None:  # the candidate's key was deleted while it waited
            raise SessionExpired
        return pb.LockResponse(header=self._store.header(revision), key=candidate.key)

    @maps_errors
    async def Unlock(self, request: pb.UnlockRequest, context: Context) -> pb.UnlockResponse:
        """Release a lock, or leave its queue."""
        command = DeleteRange(request.key)
        check(command)
        _, revision = await self._store.write(command)
        return pb.UnlockResponse(header=self._store.header(revision))

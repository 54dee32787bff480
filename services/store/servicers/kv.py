"""etcd's KV service (etcdserverpb.KV): converts each request to a command, and runs it."""

from typing import Any

import grpc

from pybernetes.rpc.etcd import rpc_pb2 as pb

from ..core import command as commands
from ..core.check import check, is_write
from ..core.errors import InvalidCompare, InvalidSortOption
from ..core.state import DeleteResult, PutResult, TxnResult
from ..keyspace import wire
from ..keyspace.store import Store
from .errors import Context, maps_errors

FULL_NAME = "etcdserverpb.KV"


class KV:
    """The KV service. Its responses are pre-encoded bytes, so it is registered by hand."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def register(self, server: grpc.aio.Server) -> None:
        """Add the service to a server."""
        methods: dict[str, tuple[Any, Any]] = {
            "Range": (self.range, pb.RangeRequest),
            "Put": (self.put, pb.PutRequest),
            "DeleteRange": (self.delete_range, pb.DeleteRangeRequest),
            "Txn": (self.txn, pb.TxnRequest),
            "Compact": (self.compact, pb.CompactionRequest),
        }
        handlers: Any = {
            name: grpc.unary_unary_rpc_method_handler(method, request.FromString)
            for name, (method, request) in methods.items()
        }
        server.add_generic_rpc_handlers(
            (grpc.method_handlers_generic_handler(FULL_NAME, handlers),)
        )
        server.add_registered_method_handlers(FULL_NAME, handlers)

    @maps_errors
    async def range(self, request: pb.RangeRequest, context: Context) -> bytes:
        """Read keys."""
        command = range_command(request)
        check(command)
        result, revision = await self._store.range(command, is_serializable=request.serializable)
        return wire.range_response(self._store.header_field(revision), result)

    @maps_errors
    async def put(self, request: pb.PutRequest, context: Context) -> bytes:
        """Write one key."""
        command = put_command(request)
        check(command)
        result, revision = await self._store.write(command)
        assert isinstance(result, PutResult)
        return wire.put_response(self._store.header_field(revision), result)

    @maps_errors
    async def delete_range(self, request: pb.DeleteRangeRequest, context: Context) -> bytes:
        """Delete keys."""
        command = commands.DeleteRange(request.key, request.range_end, request.prev_kv)
        check(command)
        result, revision = await self._store.write(command)
        assert isinstance(result, DeleteResult)
        return wire.delete_response(self._store.header_field(revision), result)

    @maps_errors
    async def txn(self, request: pb.TxnRequest, context: Context) -> bytes:
        """Run a transaction; a read-only one is not replicated."""
        command = txn_command(request)
        check(command, operations_max=self._store.limits.txn_operations)
        if is_write(command):
            result, revision = await self._store.write(command)
        else:
            result, revision = await self._store.read_txn(command)
        assert isinstance(result, TxnResult)
        return wire.txn_response(self._store.header_field(revision), result, revision)

    @maps_errors
    async def compact(self, request: pb.CompactionRequest, context: Context) -> bytes:
        """Compact the history; with `physical`, wait until it has been freed."""
        _, revision = await self._store.write(commands.Compact(request.revision))
        if request.physical:
            await self._store.machine.wait_swept()
        return self._store.header_field(revision)  # this response has only the encoded header


# The enum members by their numbers. A lookup costs a fifth of what calling an enum does.
_SORT_ORDERS: dict[int, commands.SortOrder] = {int(member): member for member in commands.SortOrder}
_SORT_TARGETS: dict[int, commands.SortTarget] = {
    int(member): member for member in commands.SortTarget
}
_COMPARE_TARGETS: dict[int, commands.CompareTarget] = {
    int(member): member for member in commands.CompareTarget
}
_COMPARE_RESULTS: dict[int, commands.CompareResult] = {
    int(member): member for member in commands.CompareResult
}


def range_command(request: pb.RangeRequest) -> commands.Range:
    """Convert a RangeRequest; raise InvalidSortOption for unknown enum values."""
    order = _SORT_ORDERS.get(request.sort_order)
    target = _SORT_TARGETS.get(request.sort_target)
    if order is None or target is None:
        raise InvalidSortOption
    return commands.Range(
        key=request.key,
        end=request.range_end,
        limit=request.limit,
        revision=request.revision,
        sort_order=order,
        sort_target=target,
        keys_only=request.keys_only,
        count_only=request.count_only,
        min_mod_revision=request.min_mod_revision,
        max_mod_revision=request.max_mod_revision,
        min_create_revision=request.min_create_revision,
        max_create_revision=request.max_create_revision,
    )


def put_command(request: pb.PutRequest) -> commands.Put:
    return commands.Put(
        request.key,
        request.value,
        request.lease,
        request.prev_kv,
        request.ignore_value,
        request.ignore_lease,
    )


_OPERAND_FIELDS = {
    commands.CompareTarget.VERSION: "version",
    commands.CompareTarget.CREATE: "create_revision",
    commands.CompareTarget.MOD: "mod_revision",
    commands.CompareTarget.VALUE: "value",
    commands.CompareTarget.LEASE: "lease",
}
"""The field of a Compare message that holds the value to compare with, by target."""


def txn_command(request: pb.TxnRequest) -> commands.Txn:
    """Convert a TxnRequest; raise InvalidCompare for unknown enum values."""
    compare = []
    for comparison in request.compare:
        target = _COMPARE_TARGETS.get(comparison.target)
        result = _COMPARE_RESULTS.get(comparison.result)
        if target is None or result is None:
            raise InvalidCompare
        operand = getattr(comparison, _OPERAND_FIELDS[target])
        compare.append(
            commands.Compare(result, target, comparison.key, operand, comparison.range_end)
        )
    success = tuple(map(_operation_command, request.success))
    failure = tuple(map(_operation_command, request.failure))
    return commands.Txn(tuple(compare), success, failure)


def _operation_command(request: pb.RequestOp) -> commands.Operation:
    match request.WhichOneof("request"):
        case "request_range":
            return range_command(request.request_range)
        case "request_put":
            return put_command(request.request_put)
        case "request_delete_range":
            delete = request.request_delete_range
            return commands.DeleteRange(delete.key, delete.range_end, delete.prev_kv)
        case "request_txn":
            return txn_command(request.request_txn)
    return commands.Txn((), (), ())  # as in etcd: an empty operation is a no-op

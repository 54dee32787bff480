"""Validates a request by etcd's rules before it is replicated. Pure."""

from bisect import bisect_left
from collections.abc import Iterable
from math import inf

from pybernetes.primitives.dataclass import dataclass

from .command import DeleteRange, Operation, Put, Range, Txn
from .errors import DuplicateKey, EmptyKey, LeaseProvided, TooManyOperations, ValueProvided
from .mvcc import covers

TXN_OPERATIONS_MAX = 128
"""Maximum operations per transaction, as in etcd."""

REQUEST_BYTES_MAX = 3 << 19
"""Maximum request size: 1.5 MiB, as in etcd."""

QUOTA_BYTES = 2 << 30
"""The default storage quota: 2 GiB, as in etcd."""


@dataclass(frozen=True, slots=True)
class Limits:
    """Limits on a single request, and the storage quota."""

    request_bytes: int = REQUEST_BYTES_MAX
    txn_operations: int = TXN_OPERATIONS_MAX
    quota_bytes: int = 0
    """The storage quota; 0 means etcd's default, and negative means unlimited."""

    @property
    def stored_bytes_max(self) -> float:
        """The effective storage quota in bytes."""
        if self.quota_bytes < 0:
            return inf
        return self.quota_bytes or QUOTA_BYTES


def check(operation: Operation, *, operations_max: int = TXN_OPERATIONS_MAX) -> None:
    """Raise a StoreError for an operation that is invalid regardless of the state."""
    if isinstance(operation, Txn):
        _check_txn(operation, operations_max)
        for branch in (operation.success, operation.failure):
            may_overlap = len(branch) > 1 or (branch and isinstance(branch[0], Txn))
            if may_overlap:
                _collect_disjoint_writes(branch)  # raises DuplicateKey; the result is not needed
        return
    if not operation.key:
        raise EmptyKey
    if isinstance(operation, Put):
        if operation.ignore_value and operation.value:
            raise ValueProvided
        if operation.ignore_lease and operation.lease:
            raise LeaseProvided


def _check_txn(txn: Txn, operations_max: int) -> None:
    """Check a transaction's size and operations.

    Nested transactions get what is left of the limit.
    """
    longest = max(len(txn.compare), len(txn.success), len(txn.failure))
    if longest > operations_max:
        raise TooManyOperations
    if not all(comparison.key for comparison in txn.compare):
        raise EmptyKey
    for operation in (*txn.success, *txn.failure):
        if isinstance(operation, Txn):
            _check_txn(operation, operations_max - longest)
        else:
            check(operation)


def _collect_disjoint_writes(
    operations: Iterable[Operation],
) -> tuple[list[bytes], list[DeleteRange]]:
    """Return the keys that are put (sorted) and the ranges that are deleted.

    Raises DuplicateKey if one execution could put a key twice, or both put and delete it. The two
    branches of a nested transaction may write the same key, because only one of them runs.
    """
    operations = tuple(operations)
    deletes = [operation for operation in operations if isinstance(operation, DeleteRange)]
    nested_puts: list[bytes] = []
    for operation in operations:
        if not isinstance(operation, Txn):
            continue
        success_puts, success_deletes = _collect_disjoint_writes(operation.success)
        failure_puts, failure_deletes = _collect_disjoint_writes(operation.failure)
        _reject_overlap(nested_puts, deletes, success_puts, success_deletes)
        _reject_overlap(nested_puts, deletes, failure_puts, failure_deletes)
        nested_puts = sorted({*nested_puts, *success_puts, *failure_puts})
        deletes += success_deletes + failure_deletes
    direct_puts = [operation.key for operation in operations if isinstance(operation, Put)]
    if len(set(direct_puts)) < len(direct_puts):
        raise DuplicateKey
    _reject_overlap(nested_puts, deletes, direct_puts, [])
    return sorted({*nested_puts, *direct_puts}), deletes


def _reject_overlap(
    puts: list[bytes],
    deletes: list[DeleteRange],
    more_puts: list[bytes],
    more_deletes: list[DeleteRange],
) -> None:
    """Raise DuplicateKey if one group of writes puts a key that the other puts or deletes."""
    put_keys = set(puts)
    for key in more_puts:
        if key in put_keys or any(covers(delete.key, delete.end, key) for delete in deletes):
            raise DuplicateKey
    for delete in more_deletes:
        if _deletes_any_of(puts, delete):
            raise DuplicateKey


def _deletes_any_of(keys: list[bytes], delete: DeleteRange) -> bool:
    """Return whether a sorted list has a key in the deleted range."""
    first = bisect_left(keys, delete.key)
    return first < len(keys) and covers(delete.key, delete.end, keys[first])


def is_write(operation: Operation) -> bool:
    """Return whether any branch of an operation writes; reads need not be replicated."""
    if isinstance(operation, Txn):
        return any(map(is_write, (*operation.success, *operation.failure)))
    return not isinstance(operation, Range)

"""The requests that are refused before they are replicated."""

import pytest

from pybernetes.services.store.core import errors
from pybernetes.services.store.core.check import check
from pybernetes.services.store.core.command import DeleteRange, Put, Range, Txn

A = Put(b"a", b"")
B = Put(b"b", b"")


def txn(*success, failure=()):
    return Txn((), success, failure)


@pytest.mark.parametrize(
    ("operation", "error"),
    [
        (txn(Range(b"")), errors.EmptyKey),
        (Put(b"a", b"1", ignore_value=True), errors.ValueProvided),
        (Put(b"a", b"", lease=1, ignore_lease=True), errors.LeaseProvided),
        (txn(A, txn(*[Range(b"a")] * 127)), errors.TooManyOperations),
        (txn(A, A), errors.DuplicateKey),
        (txn(txn(A), A), errors.DuplicateKey),
        (txn(DeleteRange(b"a", b"c"), B), errors.DuplicateKey),
        (txn(txn(A), txn(DeleteRange(b"a"))), errors.DuplicateKey),
        (txn(txn(B), txn(DeleteRange(b"a", b"c"))), errors.DuplicateKey),
    ],
)
def test_a_request_is_refused_only_for_a_fault_on_one_path(operation, error):
    check(txn(txn(A, failure=(A,)), txn(DeleteRange(b"c")), B, failure=(A,)))
    with pytest.raises(error):
        check(operation)

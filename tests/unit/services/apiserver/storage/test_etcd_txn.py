"""Hand-encoded transactions equal those of the generated protobuf messages."""

from hypothesis import given
from hypothesis import strategies as st

from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.services.apiserver.storage import etcd_txn

KEYS = st.text(min_size=1, max_size=200)


@given(
    st.dictionaries(KEYS, st.integers(0, 2**63 - 1), max_size=3),
    st.dictionaries(KEYS, st.binary(max_size=20_000), max_size=2),
    st.lists(KEYS, max_size=2),
    st.integers(0, 2**63 - 1),
)
def test_encoding_parses_as_the_equivalent_txn_request(
    guards: dict[str, int], puts: dict[str, bytes], deletes: list[str], lease: int
) -> None:
    expected = pb.TxnRequest(
        compare=[
            pb.Compare(
                result=pb.Compare.EQUAL,
                target=pb.Compare.MOD,
                key=key.encode(),
                mod_revision=revision,
            )
            for key, revision in guards.items()
        ],
        success=[
            *(
                pb.RequestOp(request_put=pb.PutRequest(key=key.encode(), value=value, lease=lease))
                for key, value in puts.items()
            ),
            *(
                pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=key.encode()))
                for key in deletes
            ),
        ],
        failure=[pb.RequestOp(request_range=pb.RangeRequest(key=key.encode())) for key in guards],
    )
    assert pb.TxnRequest.FromString(etcd_txn.encode(guards, puts, deletes, lease)) == expected

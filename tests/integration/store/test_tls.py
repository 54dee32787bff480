"""Members and clients authenticate with certificates."""

from pathlib import Path

import grpc
import pytest

from pybernetes.component.tls import TlsFiles, channel_credentials
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from tests.support.local_store import issuer, local_store
from tests.support.waiting import until_logged

pytestmark = pytest.mark.quick

TIMEOUT_S = 5.0


@pytest.mark.needs("etcdctl")
def test_members_with_certificates_form_a_store_that_etcdctl_uses(tmp_path: Path) -> None:
    with local_store(tmp_path, members=3, certificates=issuer(tmp_path / "pki")) as store:
        assert store.etcdctl("put", "a", "1") == "OK\n"
        store.leader().kill()
        store.leader()
        assert store.etcdctl("get", "a") == "a\n1\n"


def test_plaintext_and_untrusted_certificates_are_rejected(tmp_path: Path) -> None:
    with local_store(tmp_path, certificates=issuer(tmp_path / "pki")) as store:
        (member,) = store.members
        untrusted = issuer(tmp_path / "other")("stranger")
        assert member.tls is not None
        forged = TlsFiles(member.tls.ca, untrusted.cert, untrusted.key)
        channels = [
            grpc.insecure_channel(member.listen),
            grpc.secure_channel(member.listen, channel_credentials(forged)),
        ]
        for channel in channels:
            with channel, pytest.raises(grpc.RpcError) as raised:
                pb_grpc.KVStub(channel).Range(pb.RangeRequest(key=b"a"), timeout=TIMEOUT_S)
            assert raised.value.code() is grpc.StatusCode.UNAVAILABLE


@pytest.mark.core
def test_peer_with_a_certificate_for_another_name_is_rejected(tmp_path: Path) -> None:
    certificates = issuer(tmp_path / "pki", impostor="s3")
    with local_store(tmp_path, members=3, certificates=certificates, start=False) as store:
        for member in store.members:
            member.start()
        first, second, third = store.members
        store.wait_for_leader([first, second])
        until_logged(lambda: first.log() + second.log(), "its certificate is not that of 's3'")
        status = third.status()
        assert status is not None
        assert status.leader == 0

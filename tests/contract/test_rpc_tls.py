"""Mutual TLS between gRPC clients and servers."""

import dataclasses
from pathlib import Path
from typing import Any

import grpc
import pytest

from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.tls import TlsFiles
from tests.support.grpc_pairs import SERVICE, Pairing

pytestmark = pytest.mark.tls

Code = grpc.StatusCode
CALL_S = 10.0


class CertificateAuthority:
    """A CA that issues test certificates."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._ca = make_ca(directory)

    def certificate(self, name: str, *groups: str, address: str = "127.0.0.1") -> TlsFiles:
        return issue(self._ca, name, groups, (address,), self._directory, file_name=name)


@pytest.fixture
def ca(tmp_path: Path) -> CertificateAuthority:
    return CertificateAuthority(tmp_path / "ours")


async def identify_client(request: bytes, context: Any) -> bytes:
    names = context.auth_context()["x509_common_name"]
    return b",".join(names) + b" by " + context.auth_context()["transport_security_type"][0]


HANDLERS = {"Who": grpc.unary_unary_rpc_method_handler(identify_client)}


async def call_identify(channel: Any) -> bytes:
    response: bytes = await channel.unary_unary(f"/{SERVICE}/Who")(b"", timeout=CALL_S)
    return response


async def failure_code(channel: Any) -> grpc.StatusCode:
    """Make a call that must fail, and return its status code."""
    with pytest.raises(grpc.aio.AioRpcError) as failed:
        await call_identify(channel)
    return failed.value.code()


@pytest.mark.sampled
async def test_server_sees_the_client_certificate_common_name(
    pairing: Pairing, ca: CertificateAuthority
) -> None:
    async with (
        pairing.serving(HANDLERS, tls=ca.certificate("server")) as serving,
        pairing.channel(serving.address, tls=ca.certificate("alice", "admins")) as channel,
    ):
        assert await call_identify(channel) == b"alice by ssl"


@pytest.mark.sampled
async def test_client_certificate_from_another_ca_is_rejected(
    pairing: Pairing, ca: CertificateAuthority, tmp_path: Path
) -> None:
    untrusted = CertificateAuthority(tmp_path / "theirs").certificate("stranger")
    server = ca.certificate("server")
    forged = dataclasses.replace(untrusted, ca=server.ca)
    async with (
        pairing.serving(HANDLERS, tls=server) as serving,
        pairing.channel(serving.address, tls=forged) as channel,
    ):
        assert await failure_code(channel) is Code.UNAVAILABLE


@pytest.mark.sampled
async def test_server_certificate_from_another_ca_is_rejected(
    pairing: Pairing, ca: CertificateAuthority, tmp_path: Path
) -> None:
    untrusted = CertificateAuthority(tmp_path / "theirs").certificate("server")
    async with (
        pairing.serving(HANDLERS, tls=untrusted) as serving,
        pairing.channel(serving.address, tls=ca.certificate("alice")) as channel,
    ):
        assert await failure_code(channel) is Code.UNAVAILABLE


async def test_server_certificate_for_another_address_is_rejected(
    pairing: Pairing, ca: CertificateAuthority
) -> None:
    wrong_address = ca.certificate("server", address="127.0.0.9")
    async with (
        pairing.serving(HANDLERS, tls=wrong_address) as serving,
        pairing.channel(serving.address, tls=ca.certificate("alice")) as channel,
    ):
        assert await failure_code(channel) is Code.UNAVAILABLE


@pytest.mark.sampled
async def test_client_can_override_the_expected_server_name(
    pairing: Pairing, ca: CertificateAuthority
) -> None:
    certificate = ca.certificate("server", address="store.example")
    async with (
        pairing.serving(HANDLERS, tls=certificate) as serving,
        pairing.channel(
            serving.address, tls=ca.certificate("alice"), server_name="store.example"
        ) as channel,
    ):
        assert await call_identify(channel) == b"alice by ssl"


@pytest.mark.sampled
@pytest.mark.parametrize("is_server_tls", [True, False])
async def test_plaintext_and_tls_peers_cannot_connect(
    pairing: Pairing, ca: CertificateAuthority, is_server_tls: bool
) -> None:
    server = ca.certificate("server") if is_server_tls else None
    client = None if is_server_tls else ca.certificate("alice")
    async with (
        pairing.serving(HANDLERS, tls=server) as serving,
        pairing.channel(serving.address, tls=client) as channel,
    ):
        assert await failure_code(channel) in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)

"""Servers' certificates are verified by Go's rules; tests/integration/releases compares with Go."""

import asyncio
import socket
import ssl
from pathlib import Path

import pytest

from pybernetes.component import trust
from pybernetes.component.peer_tls import PeerTls
from pybernetes.component.remote import Remote, RemoteError
from tests.support.generated_chains import FATAL, HARMLESS, HOST, chain
from tests.support.generated_replies import Peer

NAMESAKE = "leaf:issuers-subject"


async def outcome(server: ssl.SSLContext, tls: PeerTls) -> str:
    """Return the error of a request, or "" if the server has received it."""
    received: list[object] = []
    remote = Remote(tls, 30, server_name=HOST)
    with Peer(server) as peer:
        peer.routes["/"] = received.append
        try:
            await remote.post(f"https://127.0.0.1:{peer.port}/", 1)
        except RemoteError as error:
            assert received == []
            return str(error)
        finally:
            await remote.close()
    assert received == [1]
    return ""


@pytest.mark.sampled
@pytest.mark.parametrize("oddity", HARMLESS)
async def test_what_go_accepts_is_accepted(oddity: str) -> None:
    server, bundle = chain([oddity], has_intermediate=oddity.startswith("sent:"))
    assert await outcome(server, PeerTls(bundle)) == ""


@pytest.mark.sampled
@pytest.mark.parametrize("oddity", FATAL)
async def test_what_go_refuses_is_refused_before_a_request_is_sent(oddity: str) -> None:
    server, bundle = chain([NAMESAKE, oddity], has_intermediate=False)
    assert "certificate verify failed" in await outcome(server, PeerTls(bundle))


async def test_a_ca_needs_basic_constraints() -> None:
    server, bundle = chain(["ca:no-constraints"], has_intermediate=False)
    assert "certificate verify failed" in await outcome(server, PeerTls(bundle))
    server, bundle = chain(["leaf:no-constraints", "bundle:leaf"], has_intermediate=False)
    assert await outcome(server, PeerTls(bundle)) == ""


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("oddities", "expected"),
    [
        ([NAMESAKE, "leaf:expired"], "has expired"),
        ([NAMESAKE, "leaf:other-name"], f"not valid for '{HOST}'"),
        (["leaf:only-common-name"], f"not valid for '{HOST}'"),
        ([NAMESAKE, "leaf:client-usage"], "incompatible key usage"),
        (["ca:expired"], "has expired"),
    ],
)
async def test_the_error_names_the_cause(oddities: list[str], expected: str) -> None:
    server, bundle = chain(oddities, has_intermediate=False)
    assert expected in await outcome(server, PeerTls(bundle))


@pytest.mark.core
async def test_a_server_may_change_between_kinds_of_chain() -> None:
    namesake, ca = chain([NAMESAKE], has_intermediate=False)
    with_intermediate, root = chain([], has_intermediate=True)
    forged, _ = chain([NAMESAKE, "leaf:forged"], has_intermediate=False)
    tls = PeerTls(ca + root)
    servers = namesake, forged, with_intermediate, forged, namesake
    assert [not await outcome(each, tls) for each in servers] == [True, False, True, False, True]


async def test_a_library_that_bypasses_our_verification_gets_no_connection() -> None:
    server, bundle = chain([NAMESAKE, "leaf:forged"], has_intermediate=False)

    def handshake(context: ssl.SSLContext) -> None:
        with socket.create_connection(("127.0.0.1", peer.port)) as connection:
            context.wrap_socket(connection, server_hostname=HOST).close()

    with Peer(server) as peer, pytest.raises(ssl.SSLCertVerificationError):
        await PeerTls(bundle).connect(lambda context: asyncio.to_thread(handshake, context))


def test_a_bundle_without_a_valid_certificate_is_an_error() -> None:
    with pytest.raises(ssl.SSLError, match="unable to parse bytes as PEM block"):
        PeerTls(b"-----BEGIN CERTIFICATE-----\n\xff\n-----END CERTIFICATE-----\n")


@pytest.mark.core
@pytest.mark.parametrize(
    "place", ["HOST_BUNDLES", "HOST_DIRECTORIES", "SSL_CERT_FILE", "SSL_CERT_DIR", ""]
)
async def test_the_hosts_cas_are_found_where_go_finds_them(
    place: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    server, bundle = chain([], has_intermediate=False)
    (file := tmp_path / "company.crt").write_bytes(bundle)
    for name, value in (("SSL_CERT_FILE", file), ("SSL_CERT_DIR", tmp_path)):
        monkeypatch.setenv(name, str(value)) if name == place else monkeypatch.delenv(name, False)
    constants = {
        "HOST_BUNDLES": ("/missing", str(file)),
        "HOST_DIRECTORIES": f"/missing:{tmp_path}",
    }
    if place in constants:
        monkeypatch.setattr(trust, place, constants[place])
    assert (await outcome(server, PeerTls()) == "") is bool(place)

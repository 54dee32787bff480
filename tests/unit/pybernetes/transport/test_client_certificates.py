"""The handshake succeeds with any client certificate; only a valid one authenticates."""

import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from pybernetes.component.clock import FakeClock
from pybernetes.transport.client_certificates import (
    CACHE_TTL_S,
    ClientCertVerifier,
    client_certificate_of,
)
from pybernetes.transport.key_pairs import KeyPair

Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey
NOW = datetime.now(UTC)
CLIENT = ExtendedKeyUsageOID.CLIENT_AUTH
SERVER = ExtendedKeyUsageOID.SERVER_AUTH
SIGNS_CERTIFICATES = x509.KeyUsage(*[False] * 5, True, *[False] * 3)
"""keyCertSign: the default context refuses a CA without it."""


class CertificateAuthority:
    """A test CA; with `issuer`, an intermediate CA."""

    def __init__(
        self, directory: Path, name: str, issuer: CertificateAuthority | None = None
    ) -> None:
        self.directory = directory
        self.name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        self.key = ec.generate_private_key(ec.SECP256R1())
        signer = issuer or self
        ca = x509.BasicConstraints(ca=True, path_length=None)
        self.certificate = (
            _builder(self.name, signer.name, self.key, NOW + timedelta(days=9))
            .add_extension(ca, critical=True)
            .add_extension(SIGNS_CERTIFICATES, critical=True)
            .add_extension(
                x509.SubjectKeyIdentifier.from_public_key(self.key.public_key()), critical=False
            )
            .sign(signer.key, hashes.SHA256())
        )
        self.file = _write_pem(directory / f"{id(self)}.ca", self.certificate)

    def issue(
        self,
        name: str,
        usage: x509.ObjectIdentifier = CLIENT,
        days: int = 1,
        key: Key | None = None,
    ) -> tuple[Path, Path]:
        """Return the files of a certificate and its key."""
        key = key or ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
        localhost = x509.SubjectAlternativeName([x509.DNSName("localhost")])
        certificate = (
            _builder(subject, self.name, key, NOW + timedelta(days=days))
            .add_extension(x509.ExtendedKeyUsage([usage]), critical=False)
            .add_extension(localhost, critical=False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()),
                critical=False,
            )
            .sign(self.key, hashes.SHA256())
        )
        file = self.directory / f"{name}.key"
        file.write_bytes(
            key.private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.PKCS8,
                serialization.NoEncryption(),
            )
        )
        return _write_pem(self.directory / f"{name}.crt", certificate), file


def _builder(
    subject: x509.Name, issuer: x509.Name, key: Key, end: datetime
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(NOW - timedelta(days=9))
        .not_valid_after(end)
    )


def _write_pem(file: Path, certificate: x509.Certificate) -> Path:
    file.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    return file


class Server:
    """A TLS server that reports how it verified each client."""

    def __init__(self, directory: Path) -> None:
        self.clock = FakeClock()
        self.authority = CertificateAuthority(directory, "kubernetes")
        server_files = self.authority.issue("server", SERVER)
        self.verifier = ClientCertVerifier(
            self.authority.file.read_bytes(), KeyPair(*server_files), self.clock.monotonic_s
        )

    def handshake(
        self,
        files: tuple[Path, Path] | None,
        version: ssl.TLSVersion,
        earlier: ssl.SSLObject | None = None,
    ) -> tuple[str, ssl.SSLObject]:
        """Run a handshake; return the client's subject or verification error, and the client."""
        session = earlier.session if earlier else None
        context = earlier.context if earlier else self._client(files, version)
        to_server = ssl.MemoryBIO()
        to_client = ssl.MemoryBIO()
        server = self.verifier.initial_context.wrap_bio(to_server, to_client, server_side=True)
        client = context.wrap_bio(
            to_client, to_server, server_hostname="localhost", session=session
        )
        pending = [client, server]
        while pending:
            try:
                pending[0].do_handshake()
                del pending[0]
            except ssl.SSLWantReadError:
                pending.reverse()
        client.write(b"hello")
        assert server.read() == b"hello"
        assert client.session_reused is (earlier is not None)
        certificate, refused, refusal = client_certificate_of(server)
        assert (refused is not None) is bool(refusal)
        if certificate is None:
            return refusal or "nobody", client
        return x509.load_der_x509_certificate(certificate).subject.rfc4514_string(), client

    def _client(self, files: tuple[Path, Path] | None, version: ssl.TLSVersion) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=str(self.authority.file))
        context.maximum_version = version
        context.set_ciphers("DEFAULT:@SECLEVEL=0")
        if files is not None:
            context.load_cert_chain(*files)
        return context


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Server:
    return Server(tmp_path_factory.mktemp("certificates"))


@pytest.mark.core
@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_handshake_succeeds_with_any_client_certificate(
    server: Server, version: ssl.TLSVersion, tmp_path: Path
) -> None:
    cluster_ca = server.authority
    foreign_ca = CertificateAuthority(tmp_path, "kubernetes")
    weak = rsa.generate_private_key(65537, 1024)
    intermediate = CertificateAuthority(tmp_path, "between", cluster_ca)
    chained = intermediate.issue("vouched-for")
    chained[0].write_bytes(chained[0].read_bytes() + intermediate.file.read_bytes())
    certificates = {
        "CN=good": cluster_ca.issue("good"),
        "CN=vouched-for": chained,
        "nobody": None,
        "certificate has expired": cluster_ca.issue("old", days=-1),
        "unsuitable certificate purpose": cluster_ca.issue("host", SERVER),
        "unable to get local issuer certificate": foreign_ca.issue("foreign"),
        "EE certificate key too weak": cluster_ca.issue("weak", key=weak),
    }
    assert {
        outcome: server.handshake(files, version)[0] for outcome, files in certificates.items()
    } == {outcome: outcome for outcome in certificates}


def test_rejected_certificate_stays_rejected_on_session_resumption(tmp_path: Path) -> None:
    server = Server(tmp_path)
    server.verifier.initial_context.options &= ~ssl.OP_NO_TICKET
    files = server.authority.issue("late", days=-1)
    outcome, client = server.handshake(files, ssl.TLSVersion.TLSv1_2)
    assert outcome == "certificate has expired"
    resumed_outcome, _ = server.handshake(files, ssl.TLSVersion.TLSv1_2, client)
    assert resumed_outcome == "certificate has expired"


def test_invalid_certificates_are_rejected_if_the_hook_is_not_called(tmp_path: Path) -> None:
    server = Server(tmp_path)
    version = ssl.TLSVersion.TLSv1_3
    server.verifier.initial_context._msg_callback = None
    expired = server.authority.issue("late", days=-1)
    assert server.handshake(expired, version)[0] == "certificate has expired"
    with pytest.raises(ssl.SSLCertVerificationError):
        server.handshake(CertificateAuthority(tmp_path, "other").issue("foreign"), version)


def test_certificate_is_verified_again_after_the_cache_ttl(server: Server) -> None:
    file, _ = server.authority.issue("often")
    der = ssl.PEM_cert_to_DER_cert(file.read_text())
    assert server.verifier.refusal([der]) == ""
    server.clock.advance(CACHE_TTL_S + 1)
    assert server.verifier.refusal([der]) == ""
    assert server.verifier.refusal([b"junk"]) == "malformed certificate"

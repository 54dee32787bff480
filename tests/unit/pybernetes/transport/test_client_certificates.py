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
CLIENT, SERVER = ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.SERVER_AUTH
SIGNS_CERTIFICATES = x509.KeyUsage(*[False] * 5, True, *[False] * 3)
"""keyCertSign: from Python 3.13 on, the default context refuses a CA without it."""


class Authority:
    """A test CA; with `issuer`, an intermediate CA."""

    def __init__(self, directory: Path, name: str, issuer: "Authority | None" = None) -> None:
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
        self.file = _written(directory / f"{id(self)}.ca", self.certificate)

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
        return _written(self.directory / f"{name}.crt", certificate), file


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


def _written(file: Path, certificate: x509.Certificate) -> Path:
    file.write_bytes(certificate.public_bytes(serialization.Encoding.PEM))
    return file


class Server:
    """A TLS server that reports how it verified each client."""

    def __init__(self, directory: Path) -> None:
        self.clock = FakeClock()
        self.authority = Authority(directory, "kubernetes")
        own = self.authority.issue("server", SERVER)
        self.judge = ClientCertVerifier(
            self.authority.file.read_bytes(), KeyPair(*own), self.clock.monotonic_s
        )

    def meet(
        self,
        files: tuple[Path, Path] | None,
        version: ssl.TLSVersion,
        earlier: ssl.SSLObject | None = None,
    ) -> tuple[str, ssl.SSLObject]:
        """Run a handshake; return the client's subject or verification error, and the client."""
        session = earlier.session if earlier else None
        context = earlier.context if earlier else self._client(files, version)
        there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
        server = self.judge.initial_context.wrap_bio(there, back, server_side=True)
        client = context.wrap_bio(back, there, server_hostname="localhost", session=session)
        left = [client, server]
        while left:
            try:
                left[0].do_handshake()
                del left[0]
            except ssl.SSLWantReadError:
                left.reverse()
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


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
def test_a_client_is_served_whatever_it_shows(
    server: Server, version: ssl.TLSVersion, tmp_path: Path
) -> None:
    ours, other = server.authority, Authority(tmp_path, "kubernetes")
    weak = rsa.generate_private_key(65537, 1024)
    between = Authority(tmp_path, "between", ours)
    vouched_for = between.issue("vouched-for")
    vouched_for[0].write_bytes(vouched_for[0].read_bytes() + between.file.read_bytes())
    shown = {
        "CN=good": ours.issue("good"),
        "CN=vouched-for": vouched_for,
        "nobody": None,
        "certificate has expired": ours.issue("old", days=-1),
        "unsuitable certificate purpose": ours.issue("host", SERVER),
        "unable to get local issuer certificate": other.issue("foreign"),
        "EE certificate key too weak": ours.issue("weak", key=weak),
    }
    assert {said: server.meet(files, version)[0] for said, files in shown.items()} == {
        said: said for said in shown
    }


def test_a_refused_client_stays_refused_when_its_session_goes_on(tmp_path: Path) -> None:
    server = Server(tmp_path)
    server.judge.initial_context.options &= ~ssl.OP_NO_TICKET
    files = server.authority.issue("late", days=-1)
    said, client = server.meet(files, ssl.TLSVersion.TLSv1_2)
    assert said == "certificate has expired"
    again, _ = server.meet(files, ssl.TLSVersion.TLSv1_2, client)
    assert again == "certificate has expired"


def test_a_certificate_is_judged_again_after_a_while(server: Server) -> None:
    file, _ = server.authority.issue("often")
    der = ssl.PEM_cert_to_DER_cert(file.read_text())
    assert server.judge.refusal([der]) == ""
    server.clock.advance(CACHE_TTL_S + 1)
    assert server.judge.refusal([der]) == ""
    assert server.judge.refusal([b"junk"]) == "malformed certificate"

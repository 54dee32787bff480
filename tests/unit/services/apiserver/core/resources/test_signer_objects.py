"""The certificates and keys in ClusterTrustBundles and PodCertificateRequests."""

import base64
import ssl
from random import Random

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa

from pybernetes.schema import scheme
from tests.support.api_fuzz.templates import template
from tests.support.signer_objects import certificate, issued, stub_request

from .conftest import Validator, changed

BUNDLE, REQUEST = (
    template(scheme.load().kind("certificates.k8s.io", "v1", kind))
    for kind in ("ClusterTrustBundle", "PodCertificateRequest")
)
CA = certificate()
ISSUED = issued()
LEAF = ISSUED["certificateChain"]
OTHER_KEY = ec.generate_private_key(ec.SECP384R1())


def block(kind: str, body: str = "AAAA") -> str:
    return f"-----BEGIN {kind}-----\n{body}\n-----END {kind}-----\n"


def named(kind: type[x509.DNSName | x509.RFC822Name], name: str) -> str:
    return certificate([x509.SubjectAlternativeName([kind(name)])])


def assert_result(errors: list[str], expected: str) -> None:
    assert [expected in error for error in errors] == ([True] if expected else []), errors


BUNDLES = {
    "comments and CRLF": (f"# a\n{CA}b\n{certificate()}".replace("\n", "\r\n").rstrip(), ""),
    "malformed blocks": (block("CERTIFICATE", "!") + CA[:99] + "\n" + CA, ""),
    "size limit": (CA.ljust(1 << 20), ""),
    "unfinished blocks": ("-----BEGIN A-----\n" * 50_000, "at least one trust anchor"),
    "indented": (f" {CA}", "at least one trust anchor must be provided"),
    "key": (CA + block("PRIVATE KEY"), "entry 1 has bad block type: PRIVATE KEY"),
    "header": (CA.replace("-\n", "-\nA: b\n\n", 1), "entry 0 has PEM block headers"),
    "garbage": (block("CERTIFICATE"), "entry 0 does not parse as X.509"),
    "leaf": (CA + CA + LEAF, "entry 2 does not have the CA bit set"),
    "twice": (CA + certificate() + CA, "duplicate trust anchor (indices [0 2])"),
}


@pytest.mark.parametrize(("text", "expected"), BUNDLES.values(), ids=list(BUNDLES))
def test_bundle_holds_only_distinct_ca_certificates(validator: Validator, text, expected) -> None:
    assert_result(validator.create_errors(BUNDLE, {"spec.trustBundle": text}), expected)


@pytest.mark.parametrize(
    ("key", "expected"),
    [
        (ed25519.Ed25519PrivateKey.generate(), ""),
        (OTHER_KEY, ""),
        (ec.generate_private_key(ec.SECP224R1()), '"curve P-224": elliptic public keys must'),
        (rsa.generate_private_key(65537, 2048), '"2048-bit modulus": RSA keys must have'),
        (ed448.Ed448PrivateKey.generate(), "Invalid value: unknown public key type"),
    ],
)
def test_requested_key_must_be_of_a_supported_type(validator: Validator, key, expected) -> None:
    changes = {"spec.stubPKCS10Request": stub_request(key)}
    assert_result(validator.create_errors(REQUEST, changes), expected)


STATUSES = {
    "issuer": ({"certificateChain": LEAF + CA}, ""),
    "no chain": ({"certificateChain": "a"}, "must contain at least one certificate"),
    "key first": ({"certificateChain": block("KEY") + LEAF}, "entirely of CERTIFICATE PEM"),
    "key last": ({"certificateChain": LEAF + block("KEY")}, "entirely of CERTFICATE PEM"),
    "bad leaf": ({"certificateChain": block("CERTIFICATE")}, "leaf certificate does not parse"),
    "bad issuer": ({"certificateChain": LEAF + block("CERTIFICATE")}, "intermediate certificate"),
    "other key": ({"certificateChain": certificate((), OTHER_KEY)}, "not issued to the requested"),
    "dots": ({"certificateChain": named(x509.DNSName, "a..b")}, "should not contain '..'"),
    "last dot": ({"certificateChain": named(x509.DNSName, "a.")}, "not start or end with '.'"),
    "email": ({"certificateChain": named(x509.RFC822Name, "a@b.c")}, ""),
    "bad email": ({"certificateChain": named(x509.RFC822Name, "a")}, "invalid EmailAddress"),
    "no end": ({"notAfter": None}, "status.notAfter: Required value"),
    "other start": ({"notBefore": "2026-01-02T03:00:01Z"}, "set to the NotBefore time"),
    "other end": ({"notAfter": "2026-01-02T04:00:01Z"}, "set to the NotAfter time"),
    "short": (issued(lifetime_s=3599), "3599000000000: leaf certificate lifetime must be >= 1"),
    "longest": (issued(lifetime_s=86400), ""),
    "long": (issued(lifetime_s=86401), "must be <= spec.maxExpirationSeconds (86400)"),
    "early": ({"beginRefreshAt": "2026-01-02T03:09:59Z"}, "10 minutes after status.notBefore"),
    "latest": ({"beginRefreshAt": "2026-01-02T03:50:00Z"}, ""),
    "late": ({"beginRefreshAt": "2026-01-02T03:50:01Z"}, "10 minutes before status.notAfter"),
}


@pytest.mark.sampled
@pytest.mark.parametrize(("changes", "expected"), STATUSES.values(), ids=list(STATUSES))
def test_issued_certificate_must_match_the_request(validator: Validator, changes, expected) -> None:
    status = changed(ISSUED, changes)
    assert_result(validator.update_errors(REQUEST, {"status": status}, "status"), expected)


@pytest.mark.core
@pytest.mark.parametrize("seed", range(3))
def test_corrupt_der_causes_only_validation_errors(validator: Validator, seed: int) -> None:
    random = Random(seed)
    stored = validator.create(REQUEST)
    stub = base64.b64decode(stub_request())
    with_name = ssl.PEM_cert_to_DER_cert(named(x509.DNSName, "a.b"))

    def corrupt(der: bytes) -> bytes:
        at = random.randrange(len(der))
        return der[:at] + bytes([der[at] ^ 1 << random.randrange(8)]) + der[at + 1 :]

    for _ in range(300):
        text = base64.b64encode(corrupt(stub)).decode()
        assert len(validator.create_errors(REQUEST, {"spec.stubPKCS10Request": text})) <= 1
        pem = ssl.DER_cert_to_PEM_cert(corrupt(with_name))
        assert len(validator.create_errors(BUNDLE, {"spec.trustBundle": pem})) == 1
        validator.stored_update_errors(
            stored, {"status": ISSUED | {"certificateChain": pem}}, "status"
        )

"""The certificate parser agrees with the `cryptography` library."""

import ipaddress
import subprocess
import sys
from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.name import _ASN1Type
from cryptography.x509.oid import NameOID
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.formats.x509 import Names, end_of, names_of
from pybernetes.machinery.errors import Unauthorized
from pybernetes.services.apiserver.auth import authn

KEY = ec.generate_private_key(ec.SECP256R1())
NOW = datetime(2026, 1, 1, tzinfo=UTC)

PRINTABLE = st.from_regex(r"[A-Za-z0-9 '()+,./:=?-]{1,16}", fullmatch=True)
ASCII = st.text(st.characters(min_codepoint=0x20, max_codepoint=0x7E), min_size=1, max_size=16)
PLANE_0 = st.characters(max_codepoint=0xFFFF, exclude_categories=["Cs"])
ANY = st.text(st.characters(exclude_categories=["Cs"]), min_size=1, max_size=16)
KINDS = st.sampled_from(
    [
        NameOID.COMMON_NAME,
        NameOID.ORGANIZATION_NAME,
        NameOID.ORGANIZATIONAL_UNIT_NAME,
        NameOID.SURNAME,
    ]
)
TEXTS = {
    _ASN1Type.PrintableString: PRINTABLE,
    _ASN1Type.IA5String: ASCII,
    _ASN1Type.T61String: ASCII,
    _ASN1Type.BMPString: st.text(PLANE_0, min_size=1, max_size=16),
    _ASN1Type.UTF8String: ANY,
    _ASN1Type.UniversalString: ANY,
}
ATTRIBUTES = st.one_of(
    *(st.builds(x509.NameAttribute, KINDS, texts, st.just(type_)) for type_, texts in TEXTS.items())
)
RDNS = st.lists(
    st.lists(ATTRIBUTES, min_size=1, max_size=3, unique=True).map(x509.RelativeDistinguishedName),
    max_size=4,
)
ALTERNATIVES = st.one_of(
    ASCII.map(x509.DNSName),
    ASCII.map(x509.UniformResourceIdentifier),
    st.ip_addresses().map(x509.IPAddress),
)


def certificate(
    subject: x509.Name,
    alternatives: list[x509.GeneralName],
    end: datetime = NOW + timedelta(days=1),
) -> x509.Certificate:
    issuer = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "an authority")])
    builder = (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(KEY.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(NOW)
        .not_valid_after(end)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
    )
    if alternatives:
        names = x509.SubjectAlternativeName(alternatives)
        builder = builder.add_extension(names, critical=bool(len(alternatives) % 2))
    return builder.sign(KEY, hashes.SHA256())


def der(subject: x509.Name, *alternatives: x509.GeneralName) -> bytes:
    built = certificate(subject, list(alternatives))
    return built.public_bytes(serialization.Encoding.DER)


def named(*pairs: tuple[x509.ObjectIdentifier, str]) -> x509.Name:
    return x509.Name([x509.NameAttribute(kind, value) for kind, value in pairs])


@pytest.mark.core
@given(RDNS, st.lists(ALTERNATIVES, max_size=4))
def test_parsed_names_match_cryptography(
    relatives: list[x509.RelativeDistinguishedName], alternatives: list[x509.GeneralName]
) -> None:
    built = certificate(x509.Name(relatives), alternatives)

    def of(kind: x509.ObjectIdentifier) -> tuple[str, ...]:
        return tuple(str(each.value) for each in built.subject.get_attributes_for_oid(kind))

    assert names_of(built.public_bytes(serialization.Encoding.DER)) == Names(
        of(NameOID.COMMON_NAME),
        of(NameOID.ORGANIZATION_NAME),
        tuple(str(each.value) for each in alternatives),
    )


@given(st.timedeltas(timedelta(days=1), timedelta(days=2_900_000)))
def test_parsed_not_after_matches_cryptography(length: timedelta) -> None:
    built = certificate(x509.Name([]), [], NOW + length)
    assert end_of(built.public_bytes(serialization.Encoding.DER)) == built.not_valid_after_utc


def test_malformed_not_after_is_rejected() -> None:
    with pytest.raises(ValueError, match="malformed certificate: it ends at '20260102xx0000Z'"):
        end_of(VALID_DER.replace(b"260102000000Z", b"260102xx0000Z"))


def test_last_common_name_wins() -> None:
    two = named((NameOID.COMMON_NAME, "first"), (NameOID.COMMON_NAME, "last"))
    assert names_of(der(two)).common_name == "last"
    assert names_of(der(x509.Name([]))).common_name == ""


def test_unsupported_san_types_are_omitted() -> None:
    email = x509.RFC822Name("a@b.example")
    directory = x509.DirectoryName(named((NameOID.COMMON_NAME, "x")))
    address = x509.IPAddress(ipaddress.ip_address("::1"))
    names = names_of(der(x509.Name([]), email, directory, address))
    assert names.alternatives == ("a@b.example", "::1")


@pytest.mark.parametrize(
    ("kind", "text"),
    [
        (_ASN1Type.T61String, "Jörg"),
        (_ASN1Type.PrintableString, "*.io"),
        (_ASN1Type.PrintableString, "a&bc"),
    ],
)
def test_names_that_go_accepts_and_cryptography_rejects_are_read(
    kind: _ASN1Type, text: str
) -> None:
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "name", kind)])
    irregular = der(name).replace(b"name", text.encode("latin-1"))
    assert names_of(irregular).common_name == text
    with pytest.raises(ValueError, match="error parsing asn1"):  # else ADR 36 is outdated
        _ = x509.load_der_x509_certificate(irregular).subject


VALID_DER = der(named((NameOID.COMMON_NAME, "jane")), x509.DNSName("host"))


@given(st.integers(0, len(VALID_DER) - 1))
def test_truncated_certificate_is_rejected(length: int) -> None:
    with pytest.raises(ValueError, match="malformed certificate: "):
        names_of(VALID_DER[:length])


@given(st.integers(0, len(VALID_DER) - 1), st.integers(0, 255))
def test_corrupt_certificate_parses_or_raises_value_error(at: int, byte: int) -> None:
    damaged = VALID_DER[:at] + bytes((byte,)) + VALID_DER[at + 1 :]
    assert names_or_error(damaged).startswith(("Names(", "malformed certificate: "))


def names_or_error(certificate: bytes) -> str:
    try:
        return repr(names_of(certificate))
    except ValueError as error:
        return str(error)


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"", "truncated"),
        (b"\x31\x00", "the certificate has type 0x31, not 0x30"),
        (b"\x30\x80\x00\x00", "invalid length at byte 1"),
        (b"\x30\x05\x00", "the value at byte 0 is longer than the rest"),
        (b"\x30\x00", "no signed part"),
        (
            VALID_DER.replace(b"\x0c\x04jane", b"\x02\x04jane"),
            "a name of type 0x02 is not a string",
        ),
        (VALID_DER.replace(b"jane", b"\xffane"), "a name is not utf-8"),
    ],
)
def test_parse_error_describes_the_problem(data: bytes, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        names_of(data)


@pytest.mark.core
def test_client_identity_is_parsed_without_importing_cryptography() -> None:
    jane = named((NameOID.ORGANIZATION_NAME, "dev"), (NameOID.COMMON_NAME, "jane"))
    program = f"""
import sys
from pybernetes.component.rpc.server import _identity_of_certificate
from pybernetes.services.apiserver.auth.authn import certificate_identity
from pybernetes.transport.peer import Peer
from pybernetes.transport.peer import auth_context
der = bytes.fromhex({der(jane).hex()!r})
context = auth_context(Peer("1.2.3.4:5", der))
print(context["x509_common_name"], _identity_of_certificate(context["x509_pem_cert"][0]))
print(certificate_identity(der).user.name, "cryptography" in sys.modules)
"""
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert result.stdout.splitlines() == [
        "[b'jane'] Identity(user='jane', groups=('dev',))",
        "jane False",
    ], result.stderr


def test_certificate_without_a_common_name_has_no_user() -> None:
    assert authn.certificate_identity(der(named((NameOID.ORGANIZATION_NAME, "dev")))).user is None


def test_user_uid_is_read_from_the_certificate() -> None:
    uid = x509.ObjectIdentifier("1.3.6.1.4.1.57683.2")
    jane = named((NameOID.COMMON_NAME, "jane"), (uid, "u-1"))
    user = authn.certificate_identity(der(jane)).user
    assert user is not None
    assert user.uid == "u-1"
    two = named((NameOID.COMMON_NAME, "jane"), (uid, "u-1"), (uid, "u-2"))
    with pytest.raises(Unauthorized, match="expected 1 UID"):
        authn.certificate_identity(der(two))

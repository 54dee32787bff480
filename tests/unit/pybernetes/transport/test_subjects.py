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

from pybernetes.machinery.errors import Unauthorized
from pybernetes.services.apiserver.auth import authn
from pybernetes.transport.subjects import Names, end_of, names_of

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
RELATIVES = st.lists(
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
    made = certificate(subject, list(alternatives))
    return made.public_bytes(serialization.Encoding.DER)


def named(*pairs: tuple[x509.ObjectIdentifier, str]) -> x509.Name:
    return x509.Name([x509.NameAttribute(kind, value) for kind, value in pairs])


@given(RELATIVES, st.lists(ALTERNATIVES, max_size=4))
def test_names_are_those_that_a_library_reads(
    relatives: list[x509.RelativeDistinguishedName], alternatives: list[x509.GeneralName]
) -> None:
    made = certificate(x509.Name(relatives), alternatives)

    def of(kind: x509.ObjectIdentifier) -> tuple[str, ...]:
        return tuple(str(each.value) for each in made.subject.get_attributes_for_oid(kind))

    assert names_of(made.public_bytes(serialization.Encoding.DER)) == Names(
        of(NameOID.COMMON_NAME),
        of(NameOID.ORGANIZATION_NAME),
        tuple(str(each.value) for each in alternatives),
    )


@given(st.timedeltas(timedelta(days=1), timedelta(days=2_900_000)))
def test_a_certificate_ends_when_a_library_says(length: timedelta) -> None:
    made = certificate(x509.Name([]), [], NOW + length)
    assert end_of(made.public_bytes(serialization.Encoding.DER)) == made.not_valid_after_utc


def test_an_end_that_is_no_time_is_refused() -> None:
    with pytest.raises(ValueError, match="malformed certificate: it ends at '20260102xx0000Z'"):
        end_of(WHOLE.replace(b"260102000000Z", b"260102xx0000Z"))


def test_the_last_common_name_counts() -> None:
    two = named((NameOID.COMMON_NAME, "first"), (NameOID.COMMON_NAME, "last"))
    assert names_of(der(two)).common_name == "last"
    assert names_of(der(x509.Name([]))).common_name == ""


def test_names_of_other_kinds_are_left_out() -> None:
    email = x509.RFC822Name("a@b.example")
    directory = x509.DirectoryName(named((NameOID.COMMON_NAME, "x")))
    address = x509.IPAddress(ipaddress.ip_address("::1"))
    found = names_of(der(x509.Name([]), email, directory, address))
    assert found.alternatives == ("a@b.example", "::1")


def test_a_teletex_string_is_latin() -> None:
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "Jxrg", _ASN1Type.T61String)])
    assert names_of(der(name).replace(b"Jxrg", b"J\xf6rg")).common_name == "Jörg"


WHOLE = der(named((NameOID.COMMON_NAME, "jane")), x509.DNSName("host"))


@given(st.integers(0, len(WHOLE) - 1))
def test_half_a_certificate_is_refused(length: int) -> None:
    with pytest.raises(ValueError, match="malformed certificate: "):
        names_of(WHOLE[:length])


@given(st.integers(0, len(WHOLE) - 1), st.integers(0, 255))
def test_a_damaged_certificate_has_names_or_is_refused(at: int, byte: int) -> None:
    damaged = WHOLE[:at] + bytes((byte,)) + WHOLE[at + 1 :]
    assert names_or_refusal(damaged).startswith(("Names(", "malformed certificate: "))


def names_or_refusal(certificate: bytes) -> str:
    try:
        return repr(names_of(certificate))
    except ValueError as error:
        return str(error)


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (b"", "truncated"),
        (b"\x31\x00", "the certificate has type 0x31, not 0x30"),
        (b"\x30\x80\x00\x00", "invalid length at byte 1"),
        (b"\x30\x05\x00", "the value at byte 0 is longer than the rest"),
        (b"\x30\x00", "no signed part"),
        (WHOLE.replace(b"\x0c\x04jane", b"\x02\x04jane"), "a name of type 0x02 is not a string"),
        (WHOLE.replace(b"jane", b"\xffane"), "a name is not utf-8"),
    ],
)
def test_a_refusal_says_what_is_wrong(data: bytes, said: str) -> None:
    with pytest.raises(ValueError, match=said):
        names_of(data)


def test_callers_are_known_without_a_library_that_takes_long_to_load() -> None:
    jane = named((NameOID.ORGANIZATION_NAME, "dev"), (NameOID.COMMON_NAME, "jane"))
    program = f"""
import sys
from pybernetes.component.rpc_server import _identity_of_certificate
from pybernetes.services.apiserver.auth.authn import certificate_identity
from pybernetes.transport.http2 import Peer
from pybernetes.transport.identity import auth_context
der = bytes.fromhex({der(jane).hex()!r})
context = auth_context(Peer("1.2.3.4:5", der))
print(context["x509_common_name"], _identity_of_certificate(context["x509_pem_cert"][0]))
print(certificate_identity(der).user.name, "cryptography" in sys.modules)
"""
    said = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert said.stdout.splitlines() == [
        "[b'jane'] Identity(user='jane', groups=('dev',))",
        "jane False",
    ], said.stderr


def test_a_certificate_without_a_common_name_names_nobody() -> None:
    assert authn.certificate_identity(der(named((NameOID.ORGANIZATION_NAME, "dev")))).user is None


def test_a_certificate_may_say_the_uid_of_its_user() -> None:
    uid = x509.ObjectIdentifier("1.3.6.1.4.1.57683.2")
    jane = named((NameOID.COMMON_NAME, "jane"), (uid, "u-1"))
    user = authn.certificate_identity(der(jane)).user
    assert user is not None
    assert user.uid == "u-1"
    two = named((NameOID.COMMON_NAME, "jane"), (uid, "u-1"), (uid, "u-2"))
    with pytest.raises(Unauthorized, match="expected 1 UID"):
        authn.certificate_identity(der(two))

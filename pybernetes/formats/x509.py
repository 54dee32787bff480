"""Reads the names and the validity of an X.509 certificate that TLS has already verified.

The `cryptography` library rejects names that Kubernetes accepts (ADR 36). Source: RFC 5280,
sections 4.1 and 4.2.1.6, and X.690.
"""

import ipaddress
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from typing import Final

from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized

_LENGTH_BYTES_MAX: Final = 4

# DER tags.
_OCTET_STRING: Final = 0x04
_OBJECT_IDENTIFIER: Final = 0x06
_SEQUENCE: Final = 0x30
_SET: Final = 0x31
_VERSION: Final = 0xA0
_EXTENSIONS: Final = 0xA3
_UTC_TIME: Final = 0x17

_ENCODINGS: Final = {
    0x0C: "utf-8",  # UTF8String
    0x12: "ascii",  # NumericString
    0x13: "ascii",  # PrintableString
    0x14: "latin-1",  # TeletexString, which is Latin-1 in practice
    0x16: "ascii",  # IA5String
    0x1A: "ascii",  # VisibleString
    0x1C: "utf-32-be",  # UniversalString
    0x1E: "utf-16-be",  # BMPString
}

# Object identifiers (OIDs), in DER.
_COMMON_NAME_OID: Final = bytes.fromhex("550403")
_ORGANIZATION_OID: Final = bytes.fromhex("55040a")
_USER_ID_OID: Final = bytes.fromhex("2b0601040183c25302")
"""The OID of Kubernetes' user UID attribute, 1.3.6.1.4.1.57683.2."""
_ALTERNATIVE_NAME_OID: Final = bytes.fromhex("551d11")

# The tags of alternative names.
_TEXT_NAME_TAGS: Final = (0x81, 0x82, 0x86)  # an e-mail address, a host, a URI
_IP_ADDRESS_TAG: Final = 0x87


@dataclass(frozen=True, slots=True)
class Names:
    """The subject names of a certificate."""

    common_names: tuple[str, ...] = ()
    organizations: tuple[str, ...] = ()
    alternatives: tuple[str, ...] = ()
    """The subject alternative names that are hosts, addresses, URIs or e-mail addresses."""
    user_ids: tuple[str, ...] = ()
    """The UID of the user, as Kubernetes writes it into certificates."""

    @property
    def common_name(self) -> str:
        """The last common name, as in Go, or "" if there is none."""
        return self.common_names[-1] if self.common_names else ""


@dataclass(frozen=True, slots=True)
class _DerValue:
    """A DER value: its tag and the bounds of its content."""

    data: bytes
    tag: int
    start: int
    end: int

    @property
    def content(self) -> bytes:
        return self.data[self.start : self.end]

    def children(self) -> Iterator[_DerValue]:
        """Yield the values nested in this one. Raises ValueError."""
        offset = self.start
        while offset < self.end:
            element = _parse_value(self.data, offset, self.end)
            yield element
            offset = element.end


@memoized
def names_of(certificate: bytes) -> Names:
    """Return the names in a certificate (DER). Raises ValueError if it is malformed."""
    fields = _fields_from_validity(certificate)
    _require_tag(_take(fields, "validity"), _SEQUENCE, "validity")
    subject = _require_tag(_take(fields, "subject"), _SEQUENCE, "subject")
    names_by_oid: dict[bytes, list[str]] = {
        _COMMON_NAME_OID: [],
        _ORGANIZATION_OID: [],
        _USER_ID_OID: [],
    }
    for oid, value in _attributes(subject):
        if oid in names_by_oid:
            names_by_oid[oid].append(_decode_string(value))
    extensions = next((field for field in fields if field.tag == _EXTENSIONS), None)
    alternatives = () if extensions is None else tuple(_alternatives(extensions))
    return Names(
        common_names=tuple(names_by_oid[_COMMON_NAME_OID]),
        organizations=tuple(names_by_oid[_ORGANIZATION_OID]),
        alternatives=alternatives,
        user_ids=tuple(names_by_oid[_USER_ID_OID]),
    )


def end_of(certificate: bytes) -> datetime:
    """Return a certificate's (DER) notAfter time. Raises ValueError if it is malformed."""
    _, not_after = validity_of(certificate)
    return not_after


def validity_of(certificate: bytes) -> tuple[datetime, datetime]:
    """Return a certificate's (DER) notBefore and notAfter times. Raises ValueError."""
    validity = _require_tag(
        _take(_fields_from_validity(certificate), "validity"), _SEQUENCE, "validity"
    )
    times = validity.children()
    begin = _parse_time(_take(times, "notBefore"), "begins")
    return begin, _parse_time(_take(times, "notAfter"), "ends")


def _parse_time(value: _DerValue, verb: str) -> datetime:
    """Parse a UTCTime or GeneralizedTime. `verb` is "begins" or "ends", for the error message."""
    text = _decode(value.content, "ascii")
    if value.tag == _UTC_TIME:  # two digits of a year from 1950 to 2049
        text = ("19" if text >= "50" else "20") + text
    with suppress(ValueError):
        if len(text) == len("YYYYMMDDhhmmssZ") and text[:-1].isdecimal() and text[-1] == "Z":
            return datetime.fromisoformat(f"{text[:8]}T{text[8:]}")  # strptime is slow to load
    raise ValueError(f"malformed certificate: it {verb} at {text!r}")


def _fields_from_validity(certificate: bytes) -> Iterator[_DerValue]:
    """Return the fields of the signed part (the TBSCertificate), from the validity on."""
    outer_sequence = _require_tag(
        _parse_value(certificate, 0, len(certificate)), _SEQUENCE, "certificate"
    )
    signed = _require_tag(_take(outer_sequence.children(), "signed part"), _SEQUENCE, "signed part")
    fields = signed.children()
    if _take(fields, "serial number").tag == _VERSION:  # an optional version comes first
        _take(fields, "serial number")
    for field_name in ("signature algorithm", "issuer"):
        _require_tag(_take(fields, field_name), _SEQUENCE, field_name)
    return fields


def _attributes(name: _DerValue) -> Iterator[tuple[bytes, _DerValue]]:
    """Yield the type OID and the value of each attribute of a distinguished name."""
    for relative_name in name.children():
        for attribute in _require_tag(relative_name, _SET, "relative name").children():
            pair = _require_tag(attribute, _SEQUENCE, "attribute").children()
            oid = _require_tag(
                _take(pair, "attribute's type"), _OBJECT_IDENTIFIER, "attribute's type"
            )
            yield oid.content, _take(pair, "attribute's value")


def _alternatives(extensions: _DerValue) -> Iterator[str]:
    """Yield the alternative names of the subject."""
    extension_list = _require_tag(
        _take(extensions.children(), "extensions"), _SEQUENCE, "extensions"
    )
    for extension in extension_list.children():
        # An extension is its OID, an optional "critical" flag, and its value.
        fields = list(_require_tag(extension, _SEQUENCE, "extension").children())
        if not fields or fields[0].content != _ALTERNATIVE_NAME_OID:
            continue
        value = _require_tag(fields[-1], _OCTET_STRING, "value of an extension")
        names = _require_tag(
            _take(value.children(), "alternative name"), _SEQUENCE, "alternative names"
        )
        for name in names.children():
            if name.tag in _TEXT_NAME_TAGS:
                yield _decode(name.content, "ascii")
            elif name.tag == _IP_ADDRESS_TAG:
                yield _address(name.content)


def _decode_string(value: _DerValue) -> str:
    """Return a string of any of X.509's types. Raises ValueError."""
    encoding = _ENCODINGS.get(value.tag)
    if encoding is None:
        raise ValueError(f"malformed certificate: a name of type 0x{value.tag:02x} is not a string")
    return _decode(value.content, encoding)


def _decode(content: bytes, encoding: str) -> str:
    try:
        return content.decode(encoding)
    except UnicodeDecodeError as error:
        raise ValueError(f"malformed certificate: a name is not {encoding}: {error}") from None


def _address(packed: bytes) -> str:
    if len(packed) not in (4, 16):
        raise ValueError(f"malformed certificate: an IP address of {len(packed)} bytes")
    return str(ipaddress.ip_address(packed))


def _take(values: Iterator[_DerValue], field_name: str) -> _DerValue:
    element = next(values, None)
    if element is None:
        raise ValueError(f"malformed certificate: no {field_name}")
    return element


def _require_tag(value: _DerValue, tag: int, field_name: str) -> _DerValue:
    if value.tag != tag:
        raise ValueError(
            f"malformed certificate: the {field_name} has type 0x{value.tag:02x}, not 0x{tag:02x}"
        )
    return value


def _parse_value(data: bytes, offset: int, end: int) -> _DerValue:
    """Parse the DER value at `offset`, which must not extend past `end`. Raises ValueError."""
    if offset + 2 > end:
        raise ValueError(f"malformed certificate: truncated at byte {end}")
    tag = data[offset]
    length = data[offset + 1]
    start = offset + 2
    if length & 0x80:  # the long form: the other bits count the bytes of the length
        length_bytes = length & 0x7F
        if not 0 < length_bytes <= _LENGTH_BYTES_MAX or start + length_bytes > end:
            raise ValueError(f"malformed certificate: invalid length at byte {offset + 1}")
        length = int.from_bytes(data[start : start + length_bytes], "big")
        start = start + length_bytes
    if start + length > end:
        raise ValueError(
            f"malformed certificate: the value at byte {offset} is longer than the rest"
        )
    return _DerValue(data, tag, start, start + length)

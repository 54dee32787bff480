"""The string formats that CRD schemas can use; other formats are ignored.

Source: kube-openapi pkg/validation/strfmt and Kubernetes staging/src/k8s.io/
apiextensions-apiserver/pkg/apiserver/validation/formats.go.
"""

import ipaddress
import re
from collections.abc import Callable
from datetime import date
from typing import Final

from pybernetes.formats import regexps
from pybernetes.machinery import durations
from pybernetes.machinery.resource import Json

NUMERIC: Final = {"integer": ("int32", "int64"), "number": ("float", "double")}
HOSTNAME_BYTES_MAX: Final = 255
LABEL_BYTES_MAX: Final = 63
NAME_BYTES_MAX: Final = 253

_HOSTNAME: Final = (
    r"^([a-zA-Z0-9\p{S}\p{L}]((-?[a-zA-Z0-9\p{S}\p{L}]{0,62})?)"
    r"|([a-zA-Z0-9\p{S}\p{L}](([a-zA-Z0-9-\p{S}\p{L}]{0,61}[a-zA-Z0-9\p{S}\p{L}])?)(\.)){1,}"
    r"([a-zA-Z\p{L}]){2,63})$"
)
"""Matches one label, or dotted labels that end in an alphabetic top-level domain.

It has Go's syntax, with the Unicode classes S (symbols) and L (letters).
"""
_TIME: Final = (
    r"(?P<hour>[0-9]{2}):(?P<minute>[0-9]{2}):(?P<second>[0-9]{2})"
    r"(.[0-9]+)?(z|([+-][0-9]{2}:[0-9]{2}))"
)
"""Matches the time of an RFC 3339 timestamp in lower case, such as `12:30:00.5z`."""
_LABEL: Final = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_CARD: Final = (
    r"(?:4[0-9]{12}(?:[0-9]{3})?|5[1-5][0-9]{14}|6(?:011|5[0-9][0-9])[0-9]{12}|3[47][0-9]{13}"
    r"|3(?:0[0-5]|[68][0-9])[0-9]{11}|(?:2131|1800|35[0-9]{3})[0-9]{11})"
)
"""Matches the numbers of Visa, Mastercard, Discover, American Express, Diners Club and JCB."""
_BYTE: Final = r"(0|[1-9][0-9]?|1[0-9][0-9]?|2[0-4][0-9]|25[0-5])"
"""Matches 0 to 255."""
_SCALA_DURATION: Final = re.compile(r"[0-9]+\s*([A-Za-zµ]+)")
"""Matches a number with a unit, such as `3 days`, and captures the unit."""
_UNITS: Final = frozenset({"ns", "us", "µs", "ms", "s", "m", "h", "hr", "d", "w", "wk"})
_LONG_UNITS: Final = ("nano", "micro", "milli", "sec", "min", "hour", "day", "week")
_MAC: Final = (
    r"[0-9a-fA-F]{2}(?:([:-])[0-9a-fA-F]{2}(?:\1[0-9a-fA-F]{2}){4}"
    r"(?:(?:\1[0-9a-fA-F]{2}){2}|(?:\1[0-9a-fA-F]{2}){14})?)"
    r"|[0-9a-fA-F]{4}(?:\.[0-9a-fA-F]{4}){2}(?:\.[0-9a-fA-F]{4}|(?:\.[0-9a-fA-F]{4}){7})?"
)
"""Matches 6, 8 or 20 bytes, in the form `01:23:...`, `01-23-...` or `0123.4567...`."""


def of(schema: Json) -> str:
    """Return the format to enforce for a schema, or "" if there is none."""
    format_ = schema.get("format") or ""
    type_ = schema.get("type") or ""
    if schema.get("x-kubernetes-int-or-string"):
        type_ = ""
    if type_ in NUMERIC:
        return format_ if format_ in NUMERIC[type_] else ""
    is_known = format_.replace("-", "") in _CHECKS
    return format_ if type_ in ("", "string") and is_known else ""


def matches(format_: str, text: str) -> bool:
    """Return whether a string matches a format."""
    check = _CHECKS.get(format_.replace("-", ""))
    return check is None or check(text)


def _pattern_check(pattern: str, flags: int = 0) -> Callable[[str], bool]:
    compiled = re.compile(pattern, flags)
    return lambda text: compiled.fullmatch(text) is not None


def _uuid_check(version: str = "[0-9a-f]", variant: str = "[0-9a-f]") -> Callable[[str], bool]:
    """Return a UUID check, given patterns for the first digits of the third and fourth groups."""
    third = version + "[0-9a-f]{3}"
    fourth = variant + "[0-9a-f]{3}"
    return _pattern_check(
        f"[0-9a-f]{{8}}-?[0-9a-f]{{4}}-?{third}-?{fourth}-?[0-9a-f]{{12}}", re.IGNORECASE
    )


def _is_ipv4(text: str) -> bool:
    """Return whether a string is a dotted IPv4 address; leading zeros are allowed."""
    parts = text.split(".")
    if ":" in text:  # an IPv6 address with a dotted end, such as ::ffff:1.2.3.4, counts too
        return len(parts) == 4 and _is_ipv6(text)
    return len(parts) == 4 and all(
        part.isascii() and part.isdigit() and int(part) <= 255 for part in parts
    )


def _is_ipv6(text: str) -> bool:
    try:
        return "%" not in text and ipaddress.ip_address(text).version == 6
    except ValueError:
        return False


def _is_cidr(text: str) -> bool:
    address, slash, bits = text.partition("/")
    if not slash or not bits.isascii() or not bits.isdigit():
        return False
    if _is_ipv6(address):
        return int(bits) <= 128
    return _is_ipv4(address) and int(bits) <= 32


def _is_hostname(text: str) -> bool:
    return (
        regexps.compile(_HOSTNAME).search(text) is not None
        and len(text.encode()) <= HOSTNAME_BYTES_MAX
        and all(len(part.encode()) <= LABEL_BYTES_MAX for part in text.split("."))
    )


def _is_email(text: str) -> bool:
    from email.utils import parseaddr

    _, address = parseaddr(text)
    local, at_sign, domain = address.rpartition("@")
    return bool(local and at_sign and domain) and not re.search(r"\s", address)


def _is_uri(text: str) -> bool:
    """Return whether a string is a URI with a scheme, or an absolute path."""
    from pybernetes.cel.libraries import urls  # lazy: imports all of CEL, and is rarely needed

    try:
        urls.check(text)
    except ValueError:
        return False
    return True


def _is_date(text: str) -> bool:
    if not re.fullmatch(r"[0-9]{4}-[0-9]{2}-[0-9]{2}", text):
        return False
    if text.startswith("0000"):  # Python's dates have no year 0
        return True
    try:
        date.fromisoformat(text)
    except ValueError:
        return False
    return True


def _is_datetime(text: str) -> bool:
    day, separator, rest = text.lower().partition("t")
    time = re.fullmatch(_TIME, rest.partition("t")[0])  # anything from a second "t" is ignored
    if not separator or not _is_date(day) or time is None:
        return False
    # Each part has two digits, so comparing the strings compares the numbers.
    return time["hour"] <= "23" and time["minute"] <= "59" and time["second"] <= "59"


def _is_duration(text: str) -> bool:
    """Return whether a string is a Go duration or contains a Scala duration."""
    try:
        durations.parse(text)
    except ValueError:
        units = [unit.lower() for unit in _SCALA_DURATION.findall(text)]
        return any(unit in _UNITS or unit.startswith(_LONG_UNITS) for unit in units)
    return True


def _is_credit_card(text: str) -> bool:
    digits = re.sub("[^0-9]+", "", text)
    if not re.fullmatch(_CARD, digits):
        return False
    # The Luhn checksum: double every second digit from the right, and add up all digits.
    doubled = [int(digit) * (1 + index % 2) for index, digit in enumerate(reversed(digits))]
    return sum(value // 10 + value % 10 for value in doubled) % 10 == 0


def _is_isbn10(text: str) -> bool:
    digits = re.sub(r"[\s-]+", "", text)
    if not re.fullmatch("[0-9]{9}[0-9X]", digits):
        return False
    values = [10 if digit == "X" else int(digit) for digit in digits]
    return sum(position * value for position, value in enumerate(values, 1)) % 11 == 0


def _is_isbn13(text: str) -> bool:
    digits = re.sub(r"[\s-]+", "", text)
    if not re.fullmatch("[0-9]{13}", digits):
        return False
    # The digits have the weights 1 and 3 in turn.
    weighted = (int(digit) * (3 if index % 2 else 1) for index, digit in enumerate(digits))
    return sum(weighted) % 10 == 0


def _name_check(pattern: str, bytes_max: int) -> Callable[[str], bool]:
    check = _pattern_check(pattern)
    return lambda text: len(text) <= bytes_max and check(text)


_CHECKS: Final[dict[str, Callable[[str], bool]]] = {
    "bsonobjectid": _pattern_check("[0-9a-fA-F]{24}"),
    # Base64, not empty.
    "byte": _pattern_check(
        "(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=|[A-Za-z0-9+/]{4})"
    ),
    "cidr": _is_cidr,
    "creditcard": _is_credit_card,
    "date": _is_date,
    "datetime": _is_datetime,
    "duration": _is_duration,
    "email": _is_email,
    "hexcolor": _pattern_check("#?([0-9a-fA-F]{3}|[0-9a-fA-F]{6})"),
    "hostname": _is_hostname,
    "ipv4": _is_ipv4,
    "ipv6": _is_ipv6,
    "isbn": lambda text: _is_isbn10(text) or _is_isbn13(text),
    "isbn10": _is_isbn10,
    "isbn13": _is_isbn13,
    "k8slongname": _name_check(rf"{_LABEL}(\.{_LABEL})*", NAME_BYTES_MAX),
    "k8sshortname": _name_check(_LABEL, LABEL_BYTES_MAX),
    "mac": _pattern_check(_MAC),
    "password": lambda text: True,
    "rgbcolor": _pattern_check(rf"rgb\(\s*{_BYTE}\s*,\s*{_BYTE}\s*,\s*{_BYTE}\s*\)"),
    "ssn": _pattern_check("[0-9]{3}[- ][0-9]{2}[- ][0-9]{4}"),
    "uri": _is_uri,
    "uuid": _uuid_check(),
    "uuid3": _uuid_check(version="3"),
    "uuid4": _uuid_check(version="4", variant="[89ab]"),
    "uuid5": _uuid_check(version="5", variant="[89ab]"),
}

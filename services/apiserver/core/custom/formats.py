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
_TIME: Final = r"([0-9]{2}):([0-9]{2}):([0-9]{2})(.[0-9]+)?(z|([+-][0-9]{2}:[0-9]{2}))"
_LABEL: Final = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_CARD: Final = (
    r"(?:4[0-9]{12}(?:[0-9]{3})?|5[1-5][0-9]{14}|6(?:011|5[0-9][0-9])[0-9]{12}|3[47][0-9]{13}"
    r"|3(?:0[0-5]|[68][0-9])[0-9]{11}|(?:2131|1800|35[0-9]{3})[0-9]{11})"
)
_BYTE: Final = r"(0|[1-9][0-9]?|1[0-9][0-9]?|2[0-4][0-9]|25[0-5])"
_SCALA_DURATION: Final = re.compile(r"[0-9]+\s*([A-Za-zµ]+)")
_UNITS: Final = frozenset({"ns", "us", "µs", "ms", "s", "m", "h", "hr", "d", "w", "wk"})
_LONG_UNITS: Final = ("nano", "micro", "milli", "sec", "min", "hour", "day", "week")
_MAC: Final = (
    r"[0-9a-fA-F]{2}(?:([:-])[0-9a-fA-F]{2}(?:\1[0-9a-fA-F]{2}){4}"
    r"(?:(?:\1[0-9a-fA-F]{2}){2}|(?:\1[0-9a-fA-F]{2}){14})?)"
    r"|[0-9a-fA-F]{4}(?:\.[0-9a-fA-F]{4}){2}(?:\.[0-9a-fA-F]{4}|(?:\.[0-9a-fA-F]{4}){7})?"
)


def of(schema: Json) -> str:
    """Return the format to enforce for a schema, or "" if there is none."""
    format_ = schema.get("format") or ""
    type_ = schema.get("type") or ""
    if schema.get("x-kubernetes-int-or-string"):
        type_ = ""
    if type_ in NUMERIC:
        return format_ if format_ in NUMERIC[type_] else ""
    return format_ if type_ in ("", "string") and format_.replace("-", "") in _CHECKS else ""


def matches(format_: str, text: str) -> bool:
    """Return whether a string matches a format."""
    check = _CHECKS.get(format_.replace("-", ""))
    return check is None or check(text)


def _fullmatch(pattern: str, flags: int = 0) -> Callable[[str], bool]:
    compiled = re.compile(pattern, flags)
    return lambda text: compiled.fullmatch(text) is not None


def _uuid(version: str = "", variant: str = "") -> Callable[[str], bool]:
    third, fourth = (f"{first}[0-9a-f]{{{4 - bool(first)}}}" for first in (version, variant))
    return _fullmatch(
        f"[0-9a-f]{{8}}-?[0-9a-f]{{4}}-?{third}-?{fourth}-?[0-9a-f]{{12}}", re.IGNORECASE
    )


def _ipv4(text: str) -> bool:
    """Return whether a string is a dotted IPv4 address; leading zeros are allowed."""
    parts = text.split(".")
    if ":" in text:
        return len(parts) == 4 and _ipv6(text)
    return len(parts) == 4 and all(
        part.isascii() and part.isdigit() and int(part) <= 255 for part in parts
    )


def _ipv6(text: str) -> bool:
    try:
        return "%" not in text and ipaddress.ip_address(text).version == 6
    except ValueError:
        return False


def _cidr(text: str) -> bool:
    address, slash, bits = text.partition("/")
    if not slash or not bits.isascii() or not bits.isdigit():
        return False
    return int(bits) <= 128 if _ipv6(address) else _ipv4(address) and int(bits) <= 32


def _hostname(text: str) -> bool:
    return (
        regexps.compile(_HOSTNAME).search(text) is not None
        and len(text.encode()) <= HOSTNAME_BYTES_MAX
        and all(len(part.encode()) <= LABEL_BYTES_MAX for part in text.split("."))
    )


def _email(text: str) -> bool:
    from email.utils import parseaddr

    address = parseaddr(text)[1]
    local, at, domain = address.rpartition("@")
    return bool(local and at and domain) and not re.search(r"\s", address)


def _uri(text: str) -> bool:
    """Return whether a string is a URI with a scheme, or an absolute path."""
    from pybernetes.cel.libraries import urls  # lazy: imports all of CEL, and is rarely needed

    try:
        urls.check(text)
    except ValueError:
        return False
    return True


def _date(text: str) -> bool:
    try:
        return re.fullmatch(r"[0-9]{4}-[0-9]{2}-[0-9]{2}", text) is not None and bool(
            date.fromisoformat(text) if not text.startswith("0000") else True
        )
    except ValueError:
        return False


def _datetime(text: str) -> bool:
    day, t, rest = text.lower().partition("t")
    match = re.fullmatch(_TIME, rest.partition("t")[0])
    return (
        bool(t)
        and _date(day)
        and match is not None
        and match[1] <= "23"
        and match[2] <= "59"
        and match[3] <= "59"
    )


def _duration(text: str) -> bool:
    """Return whether a string is a Go duration or contains a Scala duration."""
    try:
        durations.parse(text)
    except ValueError:
        units = [unit.lower() for unit in _SCALA_DURATION.findall(text)]
        return any(unit in _UNITS or unit.startswith(_LONG_UNITS) for unit in units)
    return True


def _card(text: str) -> bool:
    digits = re.sub("[^0-9]+", "", text)
    if not re.fullmatch(_CARD, digits):
        return False
    doubled = [int(digit) * (1 + index % 2) for index, digit in enumerate(reversed(digits))]
    return sum(value // 10 + value % 10 for value in doubled) % 10 == 0


def _isbn10(text: str) -> bool:
    digits = re.sub(r"[\s-]+", "", text)
    if not re.fullmatch("[0-9]{9}[0-9X]", digits):
        return False
    values = [10 if digit == "X" else int(digit) for digit in digits]
    return sum(position * value for position, value in enumerate(values, 1)) % 11 == 0


def _isbn13(text: str) -> bool:
    digits = re.sub(r"[\s-]+", "", text)
    if not re.fullmatch("[0-9]{13}", digits):
        return False
    return sum(int(digit) * (1 + index % 2 * 2) for index, digit in enumerate(digits)) % 10 == 0


def _named(pattern: str, bytes_max: int) -> Callable[[str], bool]:
    check = _fullmatch(pattern)
    return lambda text: len(text) <= bytes_max and check(text)


_CHECKS: Final[dict[str, Callable[[str], bool]]] = {
    "bsonobjectid": _fullmatch("[0-9a-fA-F]{24}"),
    "byte": _fullmatch(
        "(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=|[A-Za-z0-9+/]{4})"
    ),
    "cidr": _cidr,
    "creditcard": _card,
    "date": _date,
    "datetime": _datetime,
    "duration": _duration,
    "email": _email,
    "hexcolor": _fullmatch("#?([0-9a-fA-F]{3}|[0-9a-fA-F]{6})"),
    "hostname": _hostname,
    "ipv4": _ipv4,
    "ipv6": _ipv6,
    "isbn": lambda text: _isbn10(text) or _isbn13(text),
    "isbn10": _isbn10,
    "isbn13": _isbn13,
    "k8slongname": _named(rf"{_LABEL}(\.{_LABEL})*", NAME_BYTES_MAX),
    "k8sshortname": _named(_LABEL, LABEL_BYTES_MAX),
    "mac": _fullmatch(_MAC),
    "password": lambda text: True,
    "rgbcolor": _fullmatch(rf"rgb\(\s*{_BYTE}\s*,\s*{_BYTE}\s*,\s*{_BYTE}\s*\)"),
    "ssn": _fullmatch("[0-9]{3}[- ][0-9]{2}[- ][0-9]{4}"),
    "uri": _uri,
    "uuid": _uuid(),
    "uuid3": _uuid("3"),
    "uuid4": _uuid("4", "[89ab]"),
    "uuid5": _uuid("5", "[89ab]"),
}

"""Parses and formats resource quantities, such as `1500m`, `2Gi` and `1e3`.

A quantity has an amount and a form, which is its notation: a binary suffix, a decimal suffix or an
exponent. Formatting keeps the form.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/api/resource/quantity.go.
"""

import re
from collections.abc import Mapping
from decimal import ROUND_CEILING, ROUND_FLOOR, Context, Decimal
from typing import Any

from pybernetes.primitives.memo import memoized

_BITS_BY_SUFFIX = {"Ki": 10, "Mi": 20, "Gi": 30, "Ti": 40, "Pi": 50, "Ei": 60}
"""The power of two that each binary suffix stands for."""
_EXPONENT_BY_SUFFIX = {
    "n": -9,
    "u": -6,
    "m": -3,
    "": 0,
    "k": 3,
    "M": 6,
    "G": 9,
    "T": 12,
    "P": 15,
    "E": 18,
}
"""The power of ten that each decimal suffix stands for."""
_SUFFIX_BY_EXPONENT = {exponent: suffix for suffix, exponent in _EXPONENT_BY_SUFFIX.items()}
# Splits `-01.5Gi` into the sign `-`, the whole part `1`, the fraction `5` and the suffix `Gi`.
# Leading zeros are dropped, so the whole part of `0.5` is empty.
_SYNTAX = re.compile(
    r"(?P<sign>[+-]?)0*(?P<whole>[0-9]*)(?:\.(?P<fraction>[0-9]*))?"
    r"(?P<suffix>[eEinumkKMGTP]*[+-]?[0-9]*)"
)
_EXPONENT_SUFFIX = re.compile(r"[eE][+-]?0*[0-9]{1,3}")
_FORMAT_ERROR = (
    "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
)
_SUFFIX_ERROR = "unable to parse quantity's suffix"
_EXACT = Context(prec=1200)  # exact for the longest accepted text with the largest exponent
_NANO_EXPONENT = -9
_NANO = Decimal(1).scaleb(_NANO_EXPONENT)
_BINARY_LIMIT = Decimal(2**63 - 1)
_TEXT_LENGTH_MAX = 100

_FORM_BINARY, _FORM_DECIMAL, _FORM_EXPONENT = range(3)

_PLAIN_MIN = 1e-6
_PLAIN_MAX = 1e21
"""The range in which Go formats a float without an exponent."""

_DIGITS_MAX = 18
_BINARY_DIGITS_MAX = 14
"""The most digits that Kubernetes parses straight into an int64, in decimal and binary form."""


def parse(value: str | int | float) -> Decimal:
    """Return the amount, rounded away from zero to nine decimals.

    Raises ValueError if malformed.
    """
    amount, _ = _amount_and_form(value if isinstance(value, str) else _json_text(value))
    return amount


def canonical(value: str | int | float) -> str:
    """Return the canonical form that the API server stores: largest suffix without a fraction."""
    return _canonical_of_text(_json_text(value))


def milli(value: str | int | float) -> int:
    """Return the amount in thousandths, rounded up, as for millicores. Kubernetes: `MilliValue`."""
    return int((parse(value) * 1000).to_integral_value(ROUND_CEILING))


def value(quantity: str | int | float) -> int:
    """Return the amount in whole units, rounded up, as for bytes."""
    return int(parse(quantity).to_integral_value(ROUND_CEILING))


def is_whole(quantity: str) -> bool:
    """Return whether Kubernetes represents a quantity as an int64.

    This depends on the notation, not the amount: `1.0`, `1000m` and `1Pi` do not qualify.
    """
    _, whole, fraction, suffix = _split(quantity)
    if suffix in _BITS_BY_SUFFIX:
        return not fraction and len(whole or "0") <= _binary_digits_max(suffix)
    exponent = _decimal_exponent(suffix)
    digit_count = len(whole or "0") + len(fraction)
    is_integer = exponent >= len(fraction)  # as in `1.5k`, where the suffix absorbs the fraction
    return digit_count <= _DIGITS_MAX and is_integer and abs(parse(quantity)) < 2**63


def format_like(amount: Decimal, other: str | int | float) -> str:
    """Format an amount canonically in the notation of `other`: `4Mi` if that is `1Gi`."""
    _, form = _amount_and_form(_json_text(other))
    return _format(amount, form)


@memoized
def rounded_up_to_milli(quantity: str) -> str:
    """Return the canonical form, rounded up to thousandths."""
    amount, form = _amount_and_form(quantity)
    thousandths = amount * 1000
    if thousandths == thousandths.to_integral_value():
        return canonical(quantity)
    return _format(thousandths.to_integral_value(ROUND_CEILING) / 1000, form)


def _json_text(quantity: str | int | float) -> str:
    """Return a quantity's JSON text; numbers are formatted as Go clients send them."""
    if isinstance(quantity, float) and _PLAIN_MIN <= abs(quantity) < _PLAIN_MAX:
        return format(Decimal(repr(quantity)), "f")
    return str(quantity)


@memoized
def _amount_and_form(text: str) -> tuple[Decimal, int]:
    """Return a quantity's amount and its form. Kubernetes: `ParseQuantity`."""
    sign, whole, fraction, suffix = _split(text)
    number = Decimal(f"{sign}{whole or 0}.{fraction}")
    if suffix in _BITS_BY_SUFFIX:
        amount = _EXACT.multiply(number, Decimal(2 ** _BITS_BY_SUFFIX[suffix]))
        form = _FORM_BINARY
        if abs(amount) > _BINARY_LIMIT:
            amount = _BINARY_LIMIT.copy_sign(amount)
    elif suffix in _EXPONENT_BY_SUFFIX:
        amount = number.scaleb(_EXPONENT_BY_SUFFIX[suffix], _EXACT)
        form = _FORM_DECIMAL
    else:
        amount = number.scaleb(int(suffix[1:]), _EXACT)
        form = _FORM_EXPONENT
    away_from_zero = ROUND_FLOOR if amount < 0 else ROUND_CEILING
    return amount.quantize(_NANO, rounding=away_from_zero, context=_EXACT), form


def _split(text: str) -> tuple[str, str, str, str]:
    """Return sign, digits before and after the point, and suffix. Raises ValueError."""
    match = _SYNTAX.fullmatch(text) if 0 < len(text) <= _TEXT_LENGTH_MAX else None
    if match is None:
        raise ValueError(_FORMAT_ERROR)
    suffix = match["suffix"]
    if (
        suffix not in _BITS_BY_SUFFIX
        and suffix not in _EXPONENT_BY_SUFFIX
        and not _EXPONENT_SUFFIX.fullmatch(suffix)
    ):
        raise ValueError(_SUFFIX_ERROR)
    return match["sign"], match["whole"], match["fraction"] or "", suffix


def _binary_digits_max(suffix: str) -> int:
    """Return how many digits may precede a binary suffix, so that the amount surely fits an int64.

    Each factor of 1024 (ten bits) uses up three digits: `Ki` leaves 11, and `Mi` leaves 8.
    """
    return _BINARY_DIGITS_MAX - _BITS_BY_SUFFIX[suffix] * 3 // 10


def _decimal_exponent(suffix: str) -> int:
    """Return the power of ten of a suffix such as `k` or `e3`."""
    return _EXPONENT_BY_SUFFIX[suffix] if suffix in _EXPONENT_BY_SUFFIX else int(suffix[1:])


@memoized
def _canonical_of_text(text: str) -> str:
    return text if _passes_as_canonical(text) else _format(*_amount_and_form(text))


def _passes_as_canonical(text: str) -> bool:
    """Return whether Kubernetes' fast path accepts the text as already canonical.

    That preserves unusual forms such as `1.500` and `+1`.
    """
    _, whole, fraction, suffix = _split(text)
    if suffix in _BITS_BY_SUFFIX:
        digits_max = _binary_digits_max(suffix)
        # A mantissa that 8 does not divide is no multiple of 1024, so no larger suffix fits.
        return not fraction and len(whole) <= digits_max and int(whole or 0) % 8 != 0
    exponent = _decimal_exponent(suffix)
    digits = whole + fraction
    scale = exponent - len(fraction)  # the amount is digits * 10**scale: `1.500` is 1500 * 10**-3
    return (
        whole != ""
        and len(digits) <= _DIGITS_MAX  # the digits fit an int64
        and scale >= _NANO_EXPONENT  # no rounding is needed
        and scale % 3 == 0  # suffixes exist only for multiples of three
        and not digits.endswith("000")  # no larger suffix fits
    )


def _format(amount: Decimal, form: int) -> str:
    """Format an amount as an integer with the largest suffix of its form that allows it.

    A binary amount that is below 1Ki or has a fraction gets a decimal suffix.
    """
    if not amount:
        return "0"
    if form == _FORM_BINARY and abs(amount) >= 1024 and amount == amount.to_integral_value():
        return _format_binary(int(amount))
    sign, digits, exponent = amount.as_tuple()
    assert isinstance(exponent, int)
    mantissa = int("".join(map(str, digits)))
    # Strip all trailing zeros, then put back up to two: 1.5 becomes 15e-1, then 1500e-3 or `1500m`.
    while mantissa % 10 == 0:
        mantissa //= 10
        exponent += 1
    shift = exponent % 3  # suffixes exist only for multiples of three
    mantissa *= 10**shift
    exponent -= shift
    if form == _FORM_EXPONENT:
        suffix = f"e{exponent}" if exponent else ""
    else:
        excess = max(0, exponent - _EXPONENT_BY_SUFFIX["E"])  # E is the largest suffix
        mantissa *= 10**excess
        suffix = _SUFFIX_BY_EXPONENT[exponent - excess]
    return f"{'-' if sign else ''}{mantissa}{suffix}"


def _format_binary(amount: int) -> str:
    suffix = ""
    for candidate, bits in _BITS_BY_SUFFIX.items():
        if amount % (1 << bits):
            break
        suffix = candidate
    mantissa = amount >> _BITS_BY_SUFFIX.get(suffix, 0)
    return f"{mantissa}{suffix}"


def are_equal(left: Mapping[str, Any], right: Mapping[str, Any]) -> bool:
    """Return whether two resource lists have the same amounts, however they are written."""
    return left.keys() == right.keys() and all(
        parse(left[key]) == parse(right[key]) for key in left
    )

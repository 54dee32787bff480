"""Formats floating-point numbers as Go does, for CEL and for error messages."""

from decimal import Decimal
from math import isfinite, isnan
from typing import Final

_PLAIN_DIGITS_MAX: Final = 6
"""Longer numbers are written with an exponent, as Go's strconv does."""


def format_double(number: float) -> str:
    """Format a double with the shortest round-trip digits, like Go's `%g` and `%v`."""
    if isnan(number):
        return "NaN"
    if not isfinite(number):
        return "+Inf" if number > 0 else "-Inf"
    sign, digit_tuple, exponent = Decimal(repr(number)).normalize().as_tuple()
    power = len(digit_tuple) - 1 + int(exponent)  # 1200.0 is 12e2, or 1.2e3, so its power is 3
    if number == 0 or -4 <= power < _PLAIN_DIGITS_MAX:
        return f"{Decimal(repr(number)):f}".removesuffix(".0")
    digits = "".join(map(str, digit_tuple))
    mantissa = f"{digits[0]}.{digits[1:]}".removesuffix(".")
    return f"{'-' if sign else ''}{mantissa}e{power:+03}"

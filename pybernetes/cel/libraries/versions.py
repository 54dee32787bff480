"""The CEL semver library: `semver('v1.30', true).isLessThan(semver('1.31.0'))`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/library/semverlib.go, version 1, and the
rules and error messages of github.com/blang/semver/v4.
"""

import re
from collections.abc import Callable
from typing import Any, ClassVar, Final, NamedTuple

from pybernetes.primitives.dataclass import dataclass

from ..errors import EvaluationError
from ..overloads import Library, Overload
from ..types import BOOL, INT, STRING, CelType, opaque
from .addresses import quoted
from .costs import read_cost, read_estimate

SEMVER: Final = opaque("kubernetes.Semver")

_NUMBER_MAX: Final = (1 << 64) - 1


class Precedence(NamedTuple):
    """The parts of a version, in the order in which versions are compared."""

    major: int
    minor: int
    patch: int
    is_release: bool
    """A release is newer than its pre-releases."""
    prerelease: tuple[tuple[bool, int, str], ...]
    """The sort key of each pre-release identifier."""


@dataclass(frozen=True, slots=True)
class Semver:
    """A semantic version; equality ignores build metadata."""

    cel_type: ClassVar[CelType] = SEMVER

    precedence: Precedence


def parse(text: str, normalize: bool = False) -> Semver:
    """Parse a semantic version; with `normalize`, `v1` and `1.02` are accepted."""
    try:
        return _parse(_normalize(text) if normalize else text)
    except ValueError as error:
        raise EvaluationError(str(error)) from None


def is_semver(text: str, normalize: bool = False) -> bool:
    """Return whether a string is a valid semantic version."""
    try:
        _parse(_normalize(text) if normalize else text)
    except ValueError:
        return False
    return True


def compare(left: Semver, right: Semver) -> int:
    """Return 1 if the first is newer, -1 if the second is, else 0."""
    return (left.precedence > right.precedence) - (left.precedence < right.precedence)


def _parse(text: str) -> Semver:
    if not text:
        raise ValueError("Version string empty")
    parts = text.split(".", 2)
    if len(parts) != 3:
        raise ValueError("No Major.Minor.Patch elements found")
    major_text, minor_text, rest = parts
    rest, plus, build = rest.partition("+")
    patch_text, dash, prerelease = rest.partition("-")
    precedence = Precedence(
        major=_number(major_text, "major"),
        minor=_number(minor_text, "minor"),
        patch=_number(patch_text, "patch"),
        is_release=not dash,
        prerelease=tuple(map(_prerelease_key, prerelease.split("."))) if dash else (),
    )
    if plus:
        _check_build_metadata(build)
    return Semver(precedence)


def _check_build_metadata(build: str) -> None:
    for part in build.split("."):
        if not part:
            raise ValueError("Build meta data is empty")
        if not re.fullmatch("[0-9A-Za-z-]+", part):
            raise ValueError(f"Invalid character(s) found in build meta data {quoted(part)}")


def _number(text: str, name: str) -> int:
    if not re.fullmatch("[0-9]*", text):
        raise ValueError(f"Invalid character(s) found in {name} number {quoted(text)}")
    if len(text) > 1 and text[0] == "0":
        raise ValueError(f"{name.title()} number must not contain leading zeroes {quoted(text)}")
    if not text:
        raise ValueError('strconv.ParseUint: parsing "": invalid syntax')
    if int(text) > _NUMBER_MAX:
        raise ValueError(f"strconv.ParseUint: parsing {quoted(text)}: value out of range")
    return int(text)


def _prerelease_key(text: str) -> tuple[bool, int, str]:
    """Return the sort key of a pre-release identifier: (is not numeric, number, text).

    So numeric identifiers sort first, by value, and the others after them, by text.
    """
    if not text:
        raise ValueError("Prerelease is empty")
    if text.isascii() and text.isdigit():
        if len(text) > 1 and text[0] == "0":
            detail = "Numeric PreRelease version must not contain leading zeroes"
            raise ValueError(f"{detail} {quoted(text)}")
        return (False, int(text), "")
    if not re.fullmatch("[0-9A-Za-z-]+", text):
        raise ValueError(f"Invalid character(s) found in prerelease {quoted(text)}")
    return (True, 0, text)


def _normalize(text: str) -> str:
    """Drop a leading `v` and leading zeros, and add a missing minor or patch number."""
    parts = [
        re.sub("^0+(?=[0-9])", "", part) if len(part) > 1 else part
        for part in text.removeprefix("v").split(".", 2)
    ]
    if len(parts) < 3 and re.search("[+-]", parts[-1]):
        raise ValueError("short version cannot contain PreRelease/Build meta data")
    return ".".join(parts + ["0"] * (3 - len(parts)))


def _method(
    name: str, result: CelType, function: Callable[..., Any], *parameter_types: CelType
) -> Overload:
    """Declare a CEL method of a Semver. `parameter_types` do not include that receiver."""
    return Overload(name, (SEMVER, *parameter_types), result, function, member=True)


def _parsing_overloads(
    name: str, result: CelType, function: Callable[..., Any]
) -> tuple[Overload, ...]:
    """Return the overloads of a function that parses a string, without and with `normalize`."""
    return tuple(
        Overload(name, signature, result, function, cost=read_cost, estimate=read_estimate)
        for signature in ((STRING,), (STRING, BOOL))
    )


VERSIONS: Final = Library(
    (
        *_parsing_overloads("semver", SEMVER, parse),
        *_parsing_overloads("isSemver", BOOL, is_semver),
        _method("isGreaterThan", BOOL, lambda left, right: compare(left, right) > 0, SEMVER),
        _method("isLessThan", BOOL, lambda left, right: compare(left, right) < 0, SEMVER),
        _method("compareTo", INT, compare, SEMVER),
        _method("major", INT, lambda version: version.precedence.major),
        _method("minor", INT, lambda version: version.precedence.minor),
        _method("patch", INT, lambda version: version.precedence.patch),
    ),
    types=(SEMVER,),
)

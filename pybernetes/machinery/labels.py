"""Label selectors: parse, match, print.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/labels/selector.go.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from pybernetes.primitives.dataclass import dataclass

from . import names
from .errors import BadRequest

_TOKEN = re.compile(r"\s*(?:(?P<symbol>!=|==|=|!|,|\(|\)|>|<)|(?P<word>[^\s!=,()<>]+))")
_END = ""
"""The token that marks the end of the text."""
_OPERATORS_BY_API_NAME = {"In": "in", "NotIn": "notin", "Exists": "exists", "DoesNotExist": "!"}


@dataclass(frozen=True, slots=True)
class Requirement:
    """One condition on one label."""

    key: str
    operator: str
    """The comparison: `=`, `!=`, `in`, `notin`, `exists`, `!`, `gt` or `lt`."""
    values: tuple[str, ...] = ()

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether the labels satisfy this condition."""
        label_value = labels.get(self.key)
        match self.operator:
            case "=" | "in":
                return label_value is not None and label_value in self.values
            case "!=" | "notin":
                return label_value is None or label_value not in self.values
            case "exists":
                return label_value is not None
            case "!":
                return label_value is None
            case _:  # "gt" or "lt"
                return label_value is not None and self._is_within_bound(label_value)

    def _is_within_bound(self, label_value: str) -> bool:
        try:
            number = int(label_value)
        except ValueError:
            return False
        bound = int(self.values[0])
        return number > bound if self.operator == "gt" else number < bound

    def __str__(self) -> str:
        match self.operator:
            case "exists":
                return self.key
            case "!":
                return f"!{self.key}"
            case "in" | "notin":
                return f"{self.key} {self.operator} ({','.join(sorted(self.values))})"
            case "gt" | "lt":
                return f"{self.key}{'>' if self.operator == 'gt' else '<'}{self.values[0]}"
            case _:
                return f"{self.key}{self.operator}{self.values[0]}"


@dataclass(frozen=True, slots=True)
class Selector:
    """A label selector: all requirements must match, and an empty selector matches everything."""

    requirements: tuple[Requirement, ...] = ()
    is_nothing: bool = False
    """Whether the selector matches no objects, as a nil LabelSelector does."""

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether an object with these labels is selected."""
        if self.is_nothing:
            return False
        return all(requirement.matches(labels) for requirement in self.requirements)

    @property
    def is_everything(self) -> bool:
        """Whether every object matches."""
        return not self.requirements and not self.is_nothing

    def __str__(self) -> str:
        return ",".join(map(str, self.requirements))


EVERYTHING = Selector()
NOTHING = Selector(is_nothing=True)


def parse(text: str) -> Selector:
    """Return the selector written as in a URL: `app=web,tier in (a,b),!old`.

    Raises BadRequest if it is malformed.
    """
    if not text.strip():
        return EVERYTHING
    return Selector(
        tuple(sorted(_Parser(text).requirements(), key=lambda requirement: requirement.key))
    )


def from_label_selector(selector: Any) -> Selector:
    """Convert a LabelSelector, given as a JSON tree or a typed view.

    None selects nothing, an empty one everything. Raises BadRequest for an unknown operator.
    """
    if selector is None:
        return NOTHING
    if isinstance(selector, Mapping):
        labels = selector.get("matchLabels") or {}
        expressions: Iterable[tuple[str, str, Iterable[str]]] = (
            (
                expression.get("key", ""),
                expression.get("operator", ""),
                expression.get("values") or (),
            )
            for expression in selector.get("matchExpressions") or ()
        )
    else:
        labels = selector.match_labels
        expressions = (
            (expression.key, expression.operator, expression.values or ())
            for expression in selector.match_expressions
        )
    requirements = list(from_map(labels).requirements)
    for key, operator, values in expressions:
        requirements.append(_from_expression(key, operator, values))
    return Selector(tuple(sorted(requirements, key=lambda requirement: requirement.key)))


def from_map(labels: Mapping[str, str]) -> Selector:
    """Return a selector that requires all these labels, like a Service's `spec.selector`."""
    return Selector(tuple(Requirement(key, "=", (labels[key],)) for key in sorted(labels)))


def _from_expression(key: str, operator: str, values: Iterable[str]) -> Requirement:
    try:
        return Requirement(key, _OPERATORS_BY_API_NAME[operator], tuple(values))
    except KeyError:
        raise BadRequest(f'"{operator}" is not a valid label selector operator') from None


class _Parser:
    """Parses requirements that are separated by commas."""

    def __init__(self, text: str) -> None:
        self._tokens = _tokenize(text)
        self._position = 0

    def requirements(self) -> Iterator[Requirement]:
        while True:
            yield self._parse_requirement()
            if self._peek() == _END:
                return
            self._expect(",")

    def _parse_requirement(self) -> Requirement:
        if self._peek() == "!":
            self._take()
            return Requirement(self._parse_key(), "!")
        key = self._parse_key()
        token = self._peek()
        if token in (_END, ","):
            return Requirement(key, "exists")
        self._take()
        match token:
            case "=" | "==":
                return Requirement(key, "=", (self._parse_value(key),))
            case "!=":
                return Requirement(key, "!=", (self._parse_value(key),))
            case "in" | "notin":
                return Requirement(key, token, self._parse_values(key))
            case ">" | "<":
                return Requirement(key, "gt" if token == ">" else "lt", (self._parse_number(),))
        raise self._error(f"found '{token}', expected: in, notin, =, ==, !=, gt, lt")

    def _parse_key(self) -> str:
        key = self._take()
        messages = names.qualified_name_errors(key)
        if messages:
            raise self._error(f"invalid label key {_quoted(key)}: {'; '.join(messages)}")
        return key

    def _parse_value(self, key: str) -> str:
        if self._peek() in (_END, ","):
            return ""
        token = self._take()
        messages = names.label_value_errors(token)
        if messages:
            raise self._error(
                f"invalid label value: {_quoted(token)}: at key: {_quoted(key)}: "
                f"{'; '.join(messages)}"
            )
        return token

    def _parse_values(self, key: str) -> tuple[str, ...]:
        """Parse `(a,b)`. An omitted value, as in `()` or `(a,)`, is the empty string."""
        self._expect("(")
        values = []
        while self._peek() != ")":
            if self._peek() == ",":
                values.append("")
            else:
                values.append(self._parse_value(key))
            if self._peek() == ",":
                self._take()
                if self._peek() == ")":
                    values.append("")
            elif self._peek() != ")":
                raise self._error(f"found '{self._peek()}', expected: ',' or ')'")
        self._take()
        return tuple(values) or ("",)

    def _parse_number(self) -> str:
        token = self._take()
        if not re.fullmatch(r"-?\d+", token):
            raise self._error("for 'Gt', 'Lt' operators, the value must be an integer")
        return token

    def _peek(self) -> str:
        return self._tokens[self._position]

    def _take(self) -> str:
        token = self._tokens[self._position]
        self._position = min(self._position + 1, len(self._tokens) - 1)
        return token

    def _expect(self, token: str) -> None:
        if self._peek() != token:
            raise self._error(f"found '{self._peek()}', expected: '{token}'")
        self._take()

    def _error(self, detail: str) -> BadRequest:
        return BadRequest(f"unable to parse requirement: {detail}")


def _tokenize(text: str) -> list[str]:
    """Tokenize a selector. The last token is _END."""
    tokens = []
    position = 0
    while match := _TOKEN.match(text, position):
        tokens.append(match["symbol"] or match["word"])
        position = match.end()
    return [*tokens, _END]


def _quoted(text: str) -> str:
    return f'"{text}"'

"""Field selectors: `spec.nodeName=node-1,status.phase!=Running`.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/fields/selector.go.
"""

from collections.abc import Callable

from pybernetes.primitives.dataclass import dataclass

from .errors import BadRequest

_ESCAPABLE = frozenset("\\,=")


@dataclass(frozen=True, slots=True)
class Term:
    """An equality or inequality condition on one field."""

    field: str
    value: str
    is_negated: bool = False

    def __str__(self) -> str:
        return f"{self.field}{'!=' if self.is_negated else '='}{_escape(self.value)}"


@dataclass(frozen=True, slots=True)
class FieldSelector:
    """A field selector: all terms must match, and an empty selector matches everything."""

    terms: tuple[Term, ...] = ()

    def matches(self, getter: Callable[[str], str]) -> bool:
        """Return whether an object is selected; `getter` returns a field's value, "" if unset."""
        return all((getter(term.field) == term.value) != term.is_negated for term in self.terms)

    def required(self, field: str) -> str | None:
        """Return the value that `field` must equal; None if the selector does not fix it."""
        for term in self.terms:
            if term.field == field and not term.is_negated:
                return term.value
        return None

    def __str__(self) -> str:
        return ",".join(map(str, self.terms))


EVERYTHING = FieldSelector()


def parse(text: str) -> FieldSelector:
    """Return the selector. Raises BadRequest if it is malformed."""
    return FieldSelector(tuple(_parse_term(part, text) for part in _split_terms(text) if part))


def _split_terms(text: str) -> list[str]:
    """Split a selector at the commas that are not escaped."""
    parts = []
    start = 0
    position = 0
    while position < len(text):
        if text[position] == "\\":
            position += 1
        elif text[position] == ",":
            parts.append(text[start:position])
            start = position + 1
        position += 1
    return [*parts, text[start:]]


def _parse_term(part: str, text: str) -> Term:
    """Parse one term at its first operator. `text` is the whole selector, for the error message."""
    for position in range(len(part)):
        for operator, is_negated in (("!=", True), ("==", False), ("=", False)):
            if part.startswith(operator, position):
                value = _unescape(part[position + len(operator) :])
                return Term(part[:position], value, is_negated)
    raise BadRequest(f"invalid selector: '{text}'; can't understand '{part}'")


def _unescape(value: str) -> str:
    unescaped = []
    characters = iter(value)
    for character in characters:
        if character == "\\":
            escaped = next(characters, "")
            if escaped not in _ESCAPABLE:
                raise BadRequest(f"invalid field selector: invalid escape sequence: \\{escaped}")
            unescaped.append(escaped)
        elif character in ",=":
            raise BadRequest(f"invalid field selector: unescaped character in value: {character}")
        else:
            unescaped.append(character)
    return "".join(unescaped)


def _escape(value: str) -> str:
    return value.replace("\\", "\\\\").replace(",", "\\,").replace("=", "\\=")

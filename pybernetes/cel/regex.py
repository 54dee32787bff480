"""Regular expressions in CEL, matched in time linear in the input."""

from pybernetes.formats import regexps

from .errors import EvaluationError


def compiled(pattern: str) -> regexps.Regexp:
    """Compile a pattern. Raises EvaluationError if it is invalid."""
    try:
        return regexps.compile(pattern)
    except regexps.RegexpError as error:
        raise EvaluationError(str(error)) from None


def matches(text: str, pattern: str) -> bool:
    """Return whether a pattern matches anywhere in a text."""
    return compiled(pattern).search(text) is not None

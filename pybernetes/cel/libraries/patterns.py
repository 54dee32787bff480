"""The CEL regex library: `self.version.find('[0-9]+')`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/library/regex.go.
"""

from typing import Any, Final

from pybernetes.formats import regexps

from ..errors import EvaluationError
from ..overloads import (
    COST_PER_CHARACTER,
    COST_PER_PATTERN_CHARACTER,
    Argument,
    Estimate,
    Library,
    Overload,
    Size,
    bounded,
    ceil_multiply,
)
from ..types import INT, STRING, list_of


def find(text: str, pattern: str) -> str:
    """Return the first match, "" if there is none."""
    match = _compiled(pattern).search(text)
    return str(match[0]) if match else ""


def find_all(text: str, pattern: str, limit: int = -1) -> list[str]:
    """Return up to `limit` matches, skipping an empty match adjacent to the previous one."""
    matches: list[str] = []
    previous_end = -1
    for match in regexps.matches(_compiled(pattern), text):
        if len(matches) == limit:
            break
        if match[0] or match.start() != previous_end:
            matches.append(match[0])
        previous_end = match.end()
    return matches


def _compiled(pattern: str) -> regexps.Regexp:
    try:
        return regexps.compile(pattern)
    except regexps.RegexpError as error:
        raise EvaluationError(f"Illegal regex: {error}") from None


def _cost(_result: Any, text: str, pattern: str, *_limit: int) -> int:
    """Return the cost of a finished call: the text's length times the pattern's, both weighted."""
    return ceil_multiply(len(text) + 1, COST_PER_CHARACTER) * ceil_multiply(
        len(pattern), COST_PER_PATTERN_CHARACTER
    )


def _estimate(text: Argument, pattern: Argument, *_limit: Argument) -> Estimate:
    """Return `_cost` for the longest possible arguments, and the range of the result's size."""
    text_length_max = text.size.most
    text_cost = ceil_multiply(bounded(text_length_max + 1), COST_PER_CHARACTER)
    pattern_cost = ceil_multiply(pattern.size.most, COST_PER_PATTERN_CHARACTER)
    return Estimate(cost=bounded(text_cost * pattern_cost), size=Size(0, text_length_max))


PATTERNS: Final = Library(
    (
        Overload(
            "find", (STRING, STRING), STRING, find, member=True, cost=_cost, estimate=_estimate
        ),
        *(
            Overload(
                "findAll",
                signature,
                list_of(STRING),
                find_all,
                member=True,
                cost=_cost,
                estimate=_estimate,
            )
            for signature in ((STRING, STRING), (STRING, STRING, INT))
        ),
    )
)

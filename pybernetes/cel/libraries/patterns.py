"""The CEL regex library: `self.version.find('[0-9]+')`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/cel/library/regex.go.
"""

from typing import Any, Final

from pybernetes.formats import regexps

from ..errors import EvaluationError
from ..overloads import (
    PATTERN,
    TRAVERSAL,
    Argument,
    Estimate,
    Library,
    Overload,
    Size,
    bounded,
    scaled,
)
from ..types import INT, STRING, list_of


def find(text: str, pattern: str) -> str:
    """Return the first match, "" if there is none."""
    match = _compiled(pattern).search(text)
    return str(match[0]) if match else ""


def find_all(text: str, pattern: str, limit: int = -1) -> list[str]:
    """Return up to `limit` matches, skipping an empty match adjacent to the previous one."""
    matches: list[str] = []
    end = -1
    for match in regexps.matches(_compiled(pattern), text):
        if len(matches) == limit:
            break
        if match[0] or match.start() != end:
            matches.append(match[0])
        end = match.end()
    return matches


def _compiled(pattern: str) -> regexps.Regexp:
    try:
        return regexps.compile(pattern)
    except regexps.RegexpError as error:
        raise EvaluationError(f"Illegal regex: {error}") from None


def _cost(_result: Any, text: str, pattern: str, *_limit: int) -> int:
    return scaled(len(text) + 1, TRAVERSAL) * scaled(len(pattern), PATTERN)


def _estimate(text: Argument, pattern: Argument, *_limit: Argument) -> Estimate:
    cost = scaled(bounded(text.size.most + 1), TRAVERSAL) * pattern.size.times(PATTERN)
    return Estimate(bounded(cost), Size(0, text.size.most))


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

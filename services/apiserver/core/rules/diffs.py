"""The diff that Kubernetes appends to the error for a forbidden change of a spec."""

import orjson

from pybernetes.machinery.resource import Json

CONTEXT_LINES = 3
CHANGED_LINES_MAX = 50
"""Maximum number of removed lines, and of added lines, in a diff; further lines are omitted."""


def unified(old: Json, new: Json) -> str:
    """Return one hunk of a unified diff, from the first line that differs to the last.

    Differs: fields have their JSON names, not Go's. A minimal diff would take quadratic time.
    """
    before = _lines(old)
    after = _lines(new)
    head = _common(before, after)
    tail = _common(before[head:][::-1], after[head:][::-1])
    start = max(0, head - CONTEXT_LINES)
    trailing = after[len(after) - tail :][:CONTEXT_LINES]
    removed = before[head : len(before) - tail]
    added = after[head : len(after) - tail]
    context = head - start + len(trailing)
    lines = [
        f"@@ -{start + 1},{context + len(removed)} +{start + 1},{context + len(added)} @@",
        *_marked(" ", before[start:head]),
        *_marked("-", removed),
        *_marked("+", added),
        *_marked(" ", trailing),
    ]
    return "\n".join(lines) + "\n"


def _lines(tree: Json) -> list[str]:
    text = orjson.dumps(tree, option=orjson.OPT_INDENT_2 | orjson.OPT_SORT_KEYS)
    return text.decode().split("\n")


def _common(one: list[str], other: list[str]) -> int:
    """Return the number of equal lines at the start."""
    unequal = (index for index, (a, b) in enumerate(zip(one, other, strict=False)) if a != b)
    return next(unequal, min(len(one), len(other)))


def _marked(mark: str, lines: list[str]) -> list[str]:
    omitted = len(lines) - CHANGED_LINES_MAX
    more = [f"{mark}... {omitted} more lines"] if omitted > 0 else []
    return [*(mark + line for line in lines[:CHANGED_LINES_MAX]), *more]

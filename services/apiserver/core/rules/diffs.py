"""The diff that Kubernetes appends to the error for a forbidden change of a spec."""

import orjson

from pybernetes.machinery.resource import Json

CONTEXT_LINES = 3
CHANGED_LINES_MAX = 50
"""Maximum number of removed lines, and of added lines, in a diff; further lines are omitted."""


def unified(old: Json, new: Json) -> str:
    """Return one hunk of a unified diff, from the first line that differs to the last.

    Equal lines in between are shown as changed, because a minimal diff would take quadratic time.
    Unlike in Kubernetes, fields have their JSON names, not their Go names.
    """
    before = _json_lines(old)
    after = _json_lines(new)
    # The numbers of unchanged lines at the start and at the end.
    head = _common_prefix_length(before, after)
    tail = _common_prefix_length(before[head:][::-1], after[head:][::-1])
    start = max(0, head - CONTEXT_LINES)
    leading_context = before[start:head]
    removed = before[head : len(before) - tail]
    added = after[head : len(after) - tail]
    trailing_context = after[len(after) - tail :][:CONTEXT_LINES]
    context_size = len(leading_context) + len(trailing_context)
    old_size = context_size + len(removed)
    new_size = context_size + len(added)
    lines = [
        f"@@ -{start + 1},{old_size} +{start + 1},{new_size} @@",
        *_mark_lines(" ", leading_context),
        *_mark_lines("-", removed),
        *_mark_lines("+", added),
        *_mark_lines(" ", trailing_context),
    ]
    return "\n".join(lines) + "\n"


def _json_lines(tree: Json) -> list[str]:
    text = orjson.dumps(tree, option=orjson.OPT_INDENT_2 | orjson.OPT_SORT_KEYS)
    return text.decode().split("\n")


def _common_prefix_length(left: list[str], right: list[str]) -> int:
    """Return the number of equal lines at the start."""
    unequal = (index for index, (a, b) in enumerate(zip(left, right, strict=False)) if a != b)
    return next(unequal, min(len(left), len(right)))


def _mark_lines(mark: str, lines: list[str]) -> list[str]:
    """Put `mark` in front of each line, and replace the lines beyond the limit by their count."""
    omitted = len(lines) - CHANGED_LINES_MAX
    more = [f"{mark}... {omitted} more lines"] if omitted > 0 else []
    return [*(mark + line for line in lines[:CHANGED_LINES_MAX]), *more]

"""Lists of names for messages."""

from collections.abc import Collection
from typing import Final

NAMES_SHOWN_MAX: Final = 5


def format_names(names: Collection[str], shown_max: int = NAMES_SHOWN_MAX) -> str:
    """Return names as a phrase: "a, b and c", or "a, b, c, d, e and 995 more"; "" for none.

    Short names come first, so that node-2 precedes node-10.
    """
    words = sorted(names, key=lambda name: (len(name), name))[:shown_max]
    if len(names) > shown_max:
        words.append(f"{len(names) - shown_max:,} more")
    if len(words) < 2:
        return "".join(words)
    *others, last = words
    return f"{', '.join(others)} and {last}"

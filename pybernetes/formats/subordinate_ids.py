"""/etc/subuid and /etc/subgid, whose lines are `USER:FIRST:COUNT`.

newuidmap has the last word on these files, so a line is valid only if that program accepts it.
Source: subuid(5); shadow, `subordinate_parse` in lib/subordinateio.c.
"""

import re
from collections.abc import Collection

_NUMBER = r"[ \t]*\+?(0[xX][0-9a-fA-F]{1,8}|0[0-7]{0,11}|[1-9][0-9]{0,9})"
"""What strtoul(3) accepts: decimal, hexadecimal or octal, with space before it but not after it."""
_LINE = rf"([^:]+):{_NUMBER}:{_NUMBER}(?::.*)?"
_BYTE_ORDER_MARK = "\ufeff"


def ranges_of(text: str, names: Collection[str]) -> list[range]:
    """Return a user's ranges in the file's order. `names` are its name and its UID."""
    grants = filter(None, map(_parse_line, text.split("\n")))
    return [ids for owner, ids in grants if owner in names and ids]


def first_free_id(text: str) -> int:
    """Return the ID after the highest range of any user."""
    grants = filter(None, map(_parse_line, text.split("\n")))
    return max((ids.stop for _, ids in grants), default=0)


def first_ignored_line(text: str, names: Collection[str]) -> tuple[int, str] | None:
    """Return the number and the text of a line that is meant for a user, but is not valid."""
    for number, line in enumerate(text.split("\n"), start=1):
        owner = line.partition(":")[0]
        is_meant = owner.removeprefix(_BYTE_ORDER_MARK).strip() in names
        if is_meant and (owner not in names or _parse_line(line) is None):
            return number, line
    return None


def _parse_line(line: str) -> tuple[str, range] | None:
    match = re.fullmatch(_LINE, line)
    if match is None or line.startswith("#"):
        return None
    owner, first, count = match.groups()
    first_id = _parse_number(first)
    return owner, range(first_id, first_id + _parse_number(count))


def _parse_number(text: str) -> int:
    is_octal = text.startswith("0") and text.isdigit()
    return int(text, 8 if is_octal else 0)

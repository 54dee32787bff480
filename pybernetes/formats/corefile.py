"""The syntax of a Corefile, the configuration of CoreDNS. Source: coredns.io/manual/toc."""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

DEPTH_MAX: Final = 3
"""A server block, a plugin's block, and an option's."""
_TOKEN: Final = re.compile(r'#.*|\n|"(?:[^"\\\n]|\\.)*"|[^\s#]+')


class Directive(NamedTuple):
    """The words of one line, and the lines between the braces that follow."""

    line: int
    words: list[str]
    block: list["Directive"]


def parse(text: str) -> list[Directive]:
    """Return the top-level directives. Raises ValueError, which names the line."""
    levels: list[list[Directive]] = [[]]
    is_continued = False
    for line, token in _tokens(text):
        level = levels[-1]
        if token == "{":
            if not level or level[-1].block or len(levels) > DEPTH_MAX:
                raise ValueError(f"line {line}: unexpected {{")
            levels.append(level[-1].block)
        elif token == "}":
            if len(levels) == 1:
                raise ValueError(f"line {line}: unexpected }}")
            levels.pop()
        elif token != "\n":
            if not is_continued:
                level.append(Directive(line, [], []))
            level[-1].words.append(token[1:-1].replace('\\"', '"') if token[0] == '"' else token)
        is_continued = token not in ("{", "}", "\n") or (
            token == "\n" and is_continued and level[-1].words[-1].endswith(",")
        )
    if len(levels) > 1:
        raise ValueError(f"line {levels[-2][-1].line}: the {{ is not closed")
    return levels[0]


def _tokens(text: str) -> Iterator[tuple[int, str]]:
    line = 1
    for token in _TOKEN.findall("\n".join(text.removeprefix("\ufeff").splitlines())):
        if token[0] == '"' and not token[1:].endswith('"'):
            raise ValueError(f"line {line}: the quote is not closed")
        if token[0] != "#":
            yield line, token
        line += token == "\n"

"""The syntax of a Corefile, the configuration of CoreDNS. Source: coredns.io/manual/toc."""

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

DEPTH_MAX: Final = 3
"""How deep blocks may nest: a server's block, a plugin's block, and an option's block."""
_TOKEN: Final = re.compile(r'#.*|\n|"(?:[^"\\\n]|\\.)*"|[^\s#]+')
"""A comment, a line break, a quoted word or a bare word."""


class Directive(NamedTuple):
    """The words of one line, and the lines between the braces that follow.

    Server blocks, plugins and the options of plugins are all directives.
    """

    line: int
    words: list[str]
    block: list[Directive]


def parse(text: str) -> list[Directive]:
    """Return the top-level directives. Raises ValueError, which names the line."""
    top_level: list[Directive] = []
    open_blocks = [top_level]
    unfinished: Directive | None = None  # the directive that the next word belongs to
    for line, token in _tokens(text):
        block = open_blocks[-1]
        if token == "{":
            follows_directive_without_block = bool(block) and not block[-1].block
            if not follows_directive_without_block or len(open_blocks) > DEPTH_MAX:
                raise ValueError(f"line {line}: unexpected {{")
            open_blocks.append(block[-1].block)
            unfinished = None
        elif token == "}":
            if block is top_level:
                raise ValueError(f"line {line}: unexpected }}")
            open_blocks.pop()
            unfinished = None
        elif token == "\n":
            # After a comma, a directive continues on the next line.
            if unfinished is not None and not unfinished.words[-1].endswith(","):
                unfinished = None
        else:
            if unfinished is None:
                unfinished = Directive(line, words=[], block=[])
                block.append(unfinished)
            unfinished.words.append(_unquote(token))
    if len(open_blocks) > 1:
        enclosing_block = open_blocks[-2]
        unclosed = enclosing_block[-1]
        raise ValueError(f"line {unclosed.line}: the {{ is not closed")
    return top_level


def _unquote(token: str) -> str:
    return token[1:-1].replace('\\"', '"') if token.startswith('"') else token


def _tokens(text: str) -> Iterator[tuple[int, str]]:
    """Yield each token but comments, with its line number."""
    line = 1
    lines = text.removeprefix("\ufeff").splitlines()  # without a byte order mark
    for token in _TOKEN.findall("\n".join(lines)):
        if token[0] == '"' and not token[1:].endswith('"'):
            raise ValueError(f"line {line}: the quote is not closed")
        if token[0] != "#":
            yield line, token
        if token == "\n":
            line += 1

"""The patterns of .dockerignore and of COPY's sources. Pure.

Source: Docker's manual, "Build context"; Go's path.Match.
"""

import posixpath
import re
from collections.abc import Iterable

TOKEN = re.compile(r"(?s)\*\*/?|\\.|\[\^?(?:\\.|[^]\\])+\]|.")
WILDCARD = re.compile(r"(?:\\.|[^\\])*?[*?[]")


def clean(path: str) -> str:
    """Return a path from the root, without `..` or a trailing slash; the root itself is empty."""
    return posixpath.normpath("/" + path.lstrip("/")).rstrip("/")


def has_wildcard(path: str) -> bool:
    return WILDCARD.match(path) is not None


class Pattern:
    """Matches whole paths."""

    def __init__(self, text: str) -> None:
        """Raises ValueError."""
        tokens = TOKEN.findall(text)
        if {"[", "\\"} & {*tokens}:
            raise ValueError(f"invalid pattern {text}")
        parts = (_translate(each, is_last=n == len(tokens)) for n, each in enumerate(tokens, 1))
        try:
            self._regex = re.compile(f"(?s){''.join(parts)}")
        except re.error:
            raise ValueError(f"invalid pattern {text}") from None
        self.prefix = re.split(r"[*?[\\]", text)[0]
        """What every match starts with."""

    def matches(self, path: str) -> bool:
        return bool(self._regex.fullmatch(path))


def _translate(token: str, *, is_last: bool) -> str:
    if token.startswith("**"):
        return ".*" if is_last else "(?:.*/)?"
    if token.startswith("["):
        return "[" + re.sub(r"\\.|[\[&|~]", lambda x: re.escape(x[0][-1]), token[1:])
    return {"*": "[^/]*", "?": "[^/]"}.get(token) or re.escape(token[-1])


class Rules:
    """Patterns that exclude paths, or include them again after a `!`. The last match decides."""

    def __init__(self, lines: Iterable[str]) -> None:
        """Raises ValueError."""
        self._rules: list[tuple[Pattern, bool]] = []
        for line in filter(None, map(str.strip, lines)):
            if not (text := line.removeprefix("!").strip()):
                raise ValueError("a pattern must follow !")
            pattern = Pattern(posixpath.normpath(text).lstrip("/"))
            self._rules.append((pattern, not line.startswith("!")))
        self._latest: dict[int, tuple[str, bool, set[int]]] = {}
        """The last result of each depth: a walk needs those of the directories above it."""

    def excludes(self, path: str) -> bool:
        """Return whether a relative path is excluded."""
        return bool(self._rules) and self._matches(path)[1]

    def _matches(self, path: str) -> tuple[str, bool, set[int]]:
        """Return a path, whether it is excluded, and the rules that apply to all below it.

        As in Docker, a rule that would change nothing for a directory is not passed on: after
        `**/*.pyc` and `!src`, src/a.pyc stays excluded.
        """
        if (latest := self._latest.get(path.count("/"))) and latest[0] == path:
            return latest
        parent, is_excluded = path.rpartition("/")[0], False
        matched = {*self._matches(parent)[2]} if parent else set()
        for index, (pattern, excludes) in enumerate(self._rules):
            if index in matched or (excludes != is_excluded and pattern.matches(path)):
                matched.add(index)
                is_excluded = excludes
        self._latest[path.count("/")] = result = path, is_excluded, matched
        return result

    def may_include_below(self, directory: str) -> bool:
        """Return whether an excluded directory must be searched."""
        prefixes = (each.prefix for each, excludes in self._rules if not excludes)
        return any(f"{directory}/"[: len(x)] == x[: len(directory) + 1] for x in prefixes)

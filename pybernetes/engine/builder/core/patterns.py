"""Matches paths against the patterns of .dockerignore and of COPY's sources.

Source: Docker's manual, "Build context"; Go's path.Match.
"""

import posixpath
import re
from collections.abc import Iterable
from typing import NamedTuple

TOKEN = re.compile(
    r"""
      \*\*/?                    # any number of directories
    | \\.                       # an escaped character
    | \[\^?(?:\\.|[^]\\])+\]    # a character class
    | .
    """,
    re.DOTALL | re.VERBOSE,
)
UP_TO_WILDCARD = re.compile(r"(?:\\.|[^\\])*?[*?[]")
"""Matches a path up to its first `*`, `?` or `[` that no backslash escapes."""
LITERAL_IN_CLASS = re.compile(r"\\.|[\[&|~]")
"""The characters in `[...]` that must be escaped: literal in Go, but special in Python's `re`."""


def clean_path(path: str) -> str:
    """Return a path from the root, without `..` or a trailing slash; the root itself is empty."""
    return posixpath.normpath("/" + path.lstrip("/")).rstrip("/")


def has_wildcard(path: str) -> bool:
    return UP_TO_WILDCARD.match(path) is not None


class Pattern:
    """A pattern that matches whole paths."""

    def __init__(self, text: str) -> None:
        """Compile a pattern. Raises ValueError."""
        tokens = TOKEN.findall(text)
        if "[" in tokens or "\\" in tokens:  # an unfinished class or escape
            raise ValueError(f"invalid pattern {text}")
        parts = [
            _token_to_regex(token, is_last=number == len(tokens))
            for number, token in enumerate(tokens, start=1)
        ]
        try:
            self._regex = re.compile("".join(parts), re.DOTALL)
        except re.error:
            raise ValueError(f"invalid pattern {text}") from None
        self._literal_prefix = re.split(r"[*?[\\]", text)[0]

    def matches(self, path: str) -> bool:
        return self._regex.fullmatch(path) is not None

    def may_match_below(self, directory: str) -> bool:
        """Return False if the text before the first wildcard rules out a directory's files."""
        directory_prefix = f"{directory}/"
        literal = self._literal_prefix
        return directory_prefix.startswith(literal) or literal.startswith(directory_prefix)


def _token_to_regex(token: str, *, is_last: bool) -> str:
    if token.startswith("**"):
        return ".*" if is_last else "(?:.*/)?"
    if token == "*":
        return "[^/]*"
    if token == "?":
        return "[^/]"
    if token.startswith("["):
        # The opening bracket must stay special, whereas any further `[` is escaped.
        after_bracket = token[1:]
        return "[" + LITERAL_IN_CLASS.sub(lambda match: _literal(match.group()), after_bracket)
    return _literal(token)


def _literal(token: str) -> str:
    """Return the regular expression for a character, which may follow a backslash."""
    return re.escape(token[-1])


class _Rule(NamedTuple):
    pattern: Pattern
    is_exclusion: bool
    """False for an exception, which starts with `!`."""


class _Verdict(NamedTuple):
    path: str
    is_excluded: bool
    applied_rules: set[_Rule]
    """The rules that also apply to everything below the path."""


class IgnoreRules:
    """Patterns that exclude paths, or include them again after a `!`.

    The rules are tried in order, and the last one that applies decides. A rule applies to a path if
    it matches and reverses the verdict so far, or if it applied to the parent directory. So `build`
    also excludes build/a.o.
    """

    def __init__(self, lines: Iterable[str]) -> None:
        """Parse the lines of a .dockerignore, without its comments. Raises ValueError."""
        self._rules = [_parse_rule(line.strip()) for line in lines if line.strip()]
        self._latest_verdict_by_depth: dict[int, _Verdict] = {}
        """The latest verdict at each depth.

        This small cache is enough for a directory walk, which asks again only about the ancestors
        of the current path.
        """

    def excludes(self, path: str) -> bool:
        """Return whether a relative path is excluded."""
        return bool(self._rules) and self._verdict(path).is_excluded

    def may_include_below(self, directory: str) -> bool:
        """Return whether an excluded directory must be searched for exceptions."""
        exceptions = (rule for rule in self._rules if not rule.is_exclusion)
        return any(rule.pattern.may_match_below(directory) for rule in exceptions)

    def _verdict(self, path: str) -> _Verdict:
        """Decide about a path, starting from the rules that have applied to its directory."""
        depth = path.count("/")
        latest = self._latest_verdict_by_depth.get(depth)
        if latest and latest.path == path:
            return latest
        applied_rules: set[_Rule] = set()
        if parent := posixpath.dirname(path).rstrip("/"):
            applied_rules.update(self._verdict(parent).applied_rules)
        is_excluded = False
        for rule in self._rules:
            # As in Docker, a rule that would change nothing for a directory is not passed on:
            # after `**/*.pyc` and `!src`, src/a.pyc stays excluded.
            would_change = rule.is_exclusion != is_excluded
            if rule in applied_rules or (would_change and rule.pattern.matches(path)):
                applied_rules.add(rule)
                is_excluded = rule.is_exclusion
        verdict = _Verdict(path, is_excluded, applied_rules)
        self._latest_verdict_by_depth[depth] = verdict
        return verdict


def _parse_rule(line: str) -> _Rule:
    text = line.removeprefix("!").strip()
    if not text:
        raise ValueError("a pattern must follow !")
    pattern = Pattern(posixpath.normpath(text).lstrip("/"))
    return _Rule(pattern, is_exclusion=not line.startswith("!"))

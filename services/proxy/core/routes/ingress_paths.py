"""Matches, ranks and rewrites the paths of an Ingress as ingress-nginx does.

Unlike in ingress-nginx, `ImplementationSpecific` is a string prefix, and an `Exact` path without
access restrictions is never a regex.
"""

import re
from enum import IntEnum
from typing import Final, NamedTuple

from pybernetes.api.networking_v1 import HTTPIngressPath

from ..gateway.model import Match, PathChange
from .annotations import Settings

_STEM: Final = re.compile(r"(?:[^\\.^$*+?()\[{|](?![*?{])){0,200}")
"""Matches the literal start of a regex: ordinary characters that no `*`, `?` or `{` follows."""

is_plain: Final = re.compile(r"[\w/.~%-]{0,256}", re.ASCII).fullmatch
"""Matches paths that are certainly valid and cheap as regular expressions."""


class Tier(IntEnum):
    """The kinds of rules that Ingresses yield, in the order in which they are tried."""

    APP_ROOT = -1
    EXACT_PATH = 0
    OTHER_PATH = 1
    DEFAULT_WITHOUT_RULES = 2
    """The default backend of an Ingress that has no rules."""
    DEFAULT_BESIDE_RULES = 3
    """The default backend of an Ingress that also has rules."""
    WWW_REDIRECT = 4


class Rank(NamedTuple):
    """The sort key for the rules of one host: lower ranks are tried first."""

    tier: Tier
    within_tier: int = 0


def rank(path: HTTPIngressPath) -> Rank:
    """Return a path's rank: exact paths come first, and longer ones before shorter ones."""
    # The length is doubled, so that the tie-breaker below never outweighs a character.
    specificity = 2 * len(path.path.rstrip("/"))
    if _literal_match(path).path_type != "string":
        specificity += 1  # of two equally long paths, the one that matches whole segments wins
    tier = Tier.EXACT_PATH if path.path_type == "Exact" else Tier.OTHER_PATH
    return Rank(tier, -specificity)


def is_regex(path: HTTPIngressPath, settings: Settings) -> bool:
    """Return whether the annotations of its own Ingress make a path a regular expression."""
    return path.path_type != "Exact" and settings.enables_regex(path.path or "/")


def _literal_match(path: HTTPIngressPath) -> Match:
    """Return the match for a path that is not a regular expression.

    The type "string" is a plain prefix, so `/foo` matches `/foobar`. The default type matches only
    whole segments.
    """
    if path.path_type == "Exact":
        return Match(path=path.path or "/", path_type="exact")
    if path.path_type != "Prefix" and path.path and not path.path.endswith("/"):
        return Match(path=path.path, path_type="string")
    return Match(path=path.path.rstrip("/") or "/")


def stem(regex: str) -> Match:
    """Return a match for the literal start of a regex, such as `/api/v` for `/api/v[0-9]+`.

    It covers every path that the regex could match, and exists even if the regex is invalid.
    """
    stem_match = _STEM.match(regex)
    literal_start = stem_match[0] if stem_match else ""
    depth = 0
    # Look for a `|` outside of all parentheses. The tokens are `(`, `)` and `|`, and also escapes
    # and character classes, so that a `\|` or `[|]` is skipped.
    for token in re.findall(r"\\.|\[[^\]]{0,200}\]|[()|]", regex):
        if token == "(":
            depth += 1
        elif token == ")":
            depth -= 1
        elif token == "|" and depth <= 0:
            literal_start = ""  # a top-level alternative can start with anything
    return Match(path=f"(?i)(?:{re.escape(literal_start)})", path_type="regex")


def match_and_rewrite(path: HTTPIngressPath, settings: Settings) -> tuple[Match, PathChange | None]:
    """Return a path's match, and its rewrite if it has one.

    As in ingress-nginx, regular expressions ignore case.
    """
    text = path.path or "/"
    target = settings.rewrite_target
    if is_regex(path, settings):
        match = Match(path=f"(?i){text}", path_type="regex")
    else:
        match = _literal_match(path)
    if target in ("", text):
        return match, None
    if match.path_type == "regex":
        return match, PathChange(kind="template", value=target)
    # A literal path has no capture groups, so $1 to $9 are empty.
    return match, PathChange(kind="full", value=re.sub(r"\$[1-9]", "", target) or "/")

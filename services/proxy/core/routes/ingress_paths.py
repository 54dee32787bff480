"""Matches and rewrites the paths of an Ingress as ingress-nginx does.

Differs: `ImplementationSpecific` is a string prefix, and an open `Exact` path is never a regex.
"""

import re
from typing import Final

from pybernetes.api.networking_v1 import HTTPIngressPath

from ..gateway.model import Match, PathChange
from .annotations import Settings

_STEM: Final = re.compile(r"(?:[^\\.^$*+?()\[{|](?![*?{])){0,200}")
"""The literal text that all matches of a regular expression without alternatives start with."""

is_plain: Final = re.compile(r"[\w/.~%-]{0,256}", re.ASCII).fullmatch
"""Matches paths that are certainly valid and cheap as regular expressions."""


def rank(path: HTTPIngressPath) -> tuple[int, int]:
    """Rank by length. Of two equal paths, that which matches whole segments comes first."""
    length = 2 * len(path.path.rstrip("/")) + (_literal_match(path).path_type != "string")
    return 0 if path.path_type == "Exact" else 1, -length


def is_regex(path: HTTPIngressPath, settings: Settings) -> bool:
    return path.path_type != "Exact" and settings.enables_regex(path.path or "/")


def _literal_match(path: HTTPIngressPath) -> Match:
    if path.path_type == "Exact":
        return Match(path=path.path or "/", path_type="exact")
    if path.path_type != "Prefix" and path.path[-1:] not in ("", "/"):
        return Match(path=path.path, path_type="string")
    return Match(path=path.path.rstrip("/") or "/")


def stem(regex: str) -> Match:
    """Return a match that includes all requests for a regular expression, even an invalid one."""
    found = _STEM.match(regex)
    depth = 0
    start = found[0] if found else ""
    for token in re.findall(r"\\.|\[[^\]]{0,200}\]|[()|]", regex):
        depth += (token == "(") - (token == ")")
        if token == "|" and depth <= 0:
            start = ""
    return Match(path=f"(?i)(?:{re.escape(start)})", path_type="regex")


def match_and_rewrite(path: HTTPIngressPath, settings: Settings) -> tuple[Match, PathChange | None]:
    """As in ingress-nginx, regular expressions ignore case."""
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
    return match, PathChange(kind="full", value=re.sub(r"\$[1-9]", "", target) or "/")

"""Matches and rewrites the paths of an Ingress as ingress-nginx does.

Differs: regular expressions apply to the Ingress that enables them, not to all paths of its host.
"""

import re
from typing import Final

from pybernetes.api.networking_v1 import HTTPIngressPath

from ..gateway.model import Match, PathChange
from .annotations import Settings
from .references import checked_regex

_STEM: Final = re.compile(r"(?:[^\\.^$*+?()\[{|](?![*?{])){0,200}")
"""The literal text that all matches of a regular expression without alternatives start with."""


def rank(path: HTTPIngressPath) -> tuple[int, int]:
    """Rank by length. Of two equal paths, that which matches whole segments comes first."""
    length = 2 * len(path.path.rstrip("/")) + (_literal_match(path).path_type != "string")
    return 0 if path.path_type == "Exact" else 1, -length


def is_regex(path: HTTPIngressPath, settings: Settings) -> bool:
    """As in ingress-nginx, a rewrite enables regular expressions."""
    rewrites = settings.rewrite_target not in ("", path.path or "/")
    return path.path_type != "Exact" and (settings.use_regex or rewrites)


def _literal_match(path: HTTPIngressPath) -> Match:
    if path.path_type == "Exact":
        return Match(path=path.path or "/", path_type="exact")
    if path.path_type != "Prefix" and path.path[-1:] not in ("", "/"):
        return Match(path=path.path, path_type="string")
    return Match(path=path.path.rstrip("/") or "/")


def stem_match(path: HTTPIngressPath, settings: Settings) -> Match:
    """Return a match that includes all requests for a path, even if its regex is invalid."""
    if not is_regex(path, settings):
        return _literal_match(path)
    found, depth = _STEM.match(path.path), 0
    stem = found[0] if found else ""
    for token in re.findall(r"\\.|\[[^\]]{0,200}\]|[()|]", path.path):
        depth += (token == "(") - (token == ")")
        if token == "|" and depth <= 0:
            stem = ""
    return Match(path=f"(?i)(?:{re.escape(stem)})", path_type="regex")


def match_and_rewrite(path: HTTPIngressPath, settings: Settings) -> tuple[Match, PathChange | None]:
    """As in ingress-nginx, regular expressions ignore case."""
    text, target = path.path or "/", settings.rewrite_target
    if is_regex(path, settings):
        match = Match(path=checked_regex(f"(?i){text}"), path_type="regex")
    else:
        match = _literal_match(path)
    if target in ("", text):
        return match, None
    if match.path_type == "regex":
        return match, PathChange(kind="template", value=target)
    return match, PathChange(kind="full", value=re.sub(r"\$[1-9]", "", target) or "/")

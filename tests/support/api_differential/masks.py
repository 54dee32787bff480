"""Replaces what a server generates by numbered placeholders.

Equal values get equal placeholders, so the comparison still shows whether a UID, an allocated port
or a resourceVersion was kept. What the client chose is never masked.
"""

import re
from collections import defaultdict
from typing import Any

from .edits import OLD_TIME

_GENERATED = {
    "uid": r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}",
    "name": r"(?<=\ba-)[a-z0-9]{5}\b",
    "address": r"\b10\.96\.(?!0\.2[01]\b)\d+\.\d+\b",
    "port": r"(?<=\d:)3(?!000[12])\d{4}(?=/)",
    "token": r"^ey[\w-]+\.[\w-]+\.[\w-]+$",
    "credential": r"(?<=X509SHA256=)\w+",
}
_PATTERN = re.compile("|".join(f"(?P<{name}>{each})" for name, each in _GENERATED.items()))
_NOW = re.compile(rf"(?!{OLD_TIME[:4]}|0001)\d{{4}}-\d\d-\d\dT\d\d:\d\d:\d\d(?=(\.\d+)?Z)")
_TOKEN_VOLUME = re.compile(r"(?<=kube-api-access-)\w{5}")
_AGE = re.compile(r"\d\d?s")
_CHOSEN_PORTS = (0, 30001, 30002)


class Masks:
    """The placeholders of one history on one server."""

    def __init__(self) -> None:
        self._seen: dict[str, dict[str, int]] = defaultdict(dict)

    def __call__(self, value: Any, key: str = "") -> Any:
        if isinstance(value, dict):
            masked = {name: self(value[name], name) for name in sorted(value)}
            if value.get("uid") and masked.get("creationTimestamp") == "<now>Z":
                created = self._number(f"creation of {masked['uid']}", value["creationTimestamp"])
                masked["creationTimestamp"] = created
            return {self(name): member for name, member in masked.items()}
        if isinstance(value, list):
            if key == "managedFields" and value == sorted(value, key=_order):
                value = sorted(value, key=lambda entry: _order(entry, _NOW))
            return [self(item, key) for item in value]
        if key in ("nodePort", "healthCheckNodePort") and value not in _CHOSEN_PORTS:
            return self._number("port", str(value))
        if not isinstance(value, str):
            return value
        if key == "resourceVersion" and value.isdigit() and int(value) > 1:
            return self._number("version", value)
        if key == "cells" and _AGE.fullmatch(value):
            return "<age>"
        value = _TOKEN_VOLUME.sub("<suffix>", _NOW.sub("<now>", value))
        return _PATTERN.sub(lambda match: self._number(str(match.lastgroup), match[0]), value)

    def _number(self, what: str, value: str) -> str:
        seen = self._seen[what]
        return f"<{what} {seen.setdefault(value, len(seen) + 1)}>"


def is_stored_again(ours: dict[str, Any], real: dict[str, Any]) -> bool:
    """Whether two masked objects differ only in that Kubernetes has stored a newer version."""
    version = re.sub(r"\D", "", ours.get("metadata", {}).get("resourceVersion", "")) or 0
    newer = {"resourceVersion": f"<version {int(version) + 1}>"}
    return {**ours, "metadata": ours.get("metadata", {}) | newer} == real


def _order(entry: dict[str, Any], recent: re.Pattern[str] | None = None) -> list[str]:
    """The order of managedFields. It depends on the second in which each request arrived."""
    keys = ("operation", "time", "manager", "apiVersion", "subresource")
    order = [entry.get(key) or "" for key in keys]
    return [recent.sub("now", each) for each in order] if recent else order

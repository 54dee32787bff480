"""Decodes a Secret's values for the web console, when the user asks to see them."""

import base64

from pybernetes.machinery.resource import Json


def values(secret: Json) -> list[Json]:
    """Return each key with its text; binary values stay in base64."""
    entries = []
    for key, encoded in sorted((secret.get("data") or {}).items()):
        text = _text(base64.b64decode(encoded or ""))
        entries.append(
            {"key": key, "value": encoded if text is None else text, "binary": text is None}
        )
    return entries


def _text(raw: bytes) -> str | None:
    """Return bytes as text; None if they are binary."""
    try:
        return None if b"\0" in raw else raw.decode()
    except UnicodeDecodeError:
        return None

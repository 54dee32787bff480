"""Hides a Secret's values in the web console, and decodes them when the user asks to see them."""

import base64
import re

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json

HIDDEN = "(hidden)"
REVEALING_CHARS_MIN = 8
"""The shortest value to look for in annotations; one like `admin` may be there by chance."""

_MANIFEST = re.compile(r"""\b(data|stringData)\\?["']?\s*:""")
"""Matches a `data:` or `stringData:` key in YAML, JSON or escaped JSON.

An annotation with such a key is taken for a copy of the manifest, which may have old values.
"""


def hide_values(secret: Json) -> Json:
    """Return a Secret without its values, in `data` or in annotations."""
    data: dict[str, str] = secret.get("data") or {}
    # An annotation could repeat a value either in base64 or decoded.
    texts = [*data.values(), *(entry["value"].strip() for entry in values(secret))]
    revealing = [text for text in texts if len(text) >= REVEALING_CHARS_MIN]

    def redact(key: str, value: str) -> str:
        is_copy = key == well_known.LAST_APPLIED or _MANIFEST.search(value)
        return HIDDEN if is_copy or any(text in value for text in revealing) else value

    result = dict(secret)
    if data:
        result["data"] = dict.fromkeys(data, HIDDEN)
    if annotations := secret["metadata"].get("annotations"):
        safe = {key: redact(key, value) for key, value in annotations.items()}
        result["metadata"] = {**secret["metadata"], "annotations": safe}
    return result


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

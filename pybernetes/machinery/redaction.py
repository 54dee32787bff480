"""Hides the values of Secrets: in the Secrets themselves, and in text that repeats them."""

import base64
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import quote

from . import well_known
from .resource import Json

HIDDEN = "(hidden)"
VALUE_CHARS_MIN = 4
"""A shorter value, such as `1`, is not looked for in text, where it would be by chance."""
PART_CHARS_MIN = 8
"""The shortest line or setting of a value that is looked for by itself."""
START_CHARS = 16
"""A text that has this much of a value's start has that value, perhaps cut off."""

_NO_SECRETS = ("true", "false", "null")
_PLAIN_WORD = re.compile(r"[A-Za-z]{,11}|\d{,7}")
"""Matches a value like `admin` or `5432`, which is hidden only where it stands alone."""
_SETTING = re.compile(r"""[:=]\s*["']?([^\s"',]+)""")
"""Matches the right side of a setting in JSON, YAML or an env file."""
_MANIFEST = re.compile(r"""\b(data|stringData)\\?["']?\s*:""")
"""Matches a `data:` or `stringData:` key in YAML, JSON or escaped JSON.

An annotation with such a key is taken for a copy of the manifest, which may have old values.
"""
_VALUE_FIELDS = ("data", "stringData")


class Redactor:
    """Replaces the values of some Secrets by HIDDEN, wherever a text has them."""

    def __init__(self, secrets: Iterable[Json] = ()) -> None:
        self._words: set[str] = set()
        self._texts_by_start: dict[str, set[str]] = {}
        for secret in secrets:
            self.add(secret)

    def add(self, secret: Json) -> None:
        """Also hide this Secret's values. It may be a manifest that the API server has refused."""
        for text in _revealing_texts(secret):
            if len(text) < VALUE_CHARS_MIN or text.lower() in _NO_SECRETS:
                continue
            if _PLAIN_WORD.fullmatch(text):
                self._words.add(text)
            else:
                self._texts_by_start.setdefault(text[:START_CHARS], set()).add(text)

    def redact(self, text: str) -> str:
        """Return a text without the values."""
        pieces = []
        position = 0
        for start, end in sorted(self._find_values(text)):
            if start >= position:  # otherwise it overlaps the previous value
                pieces += [text[position:start], HIDDEN]
            position = max(position, end)
        return "".join(pieces) + text[position:]

    def redact_tree(self, tree: Any) -> Any:
        """Return a tree without the values in its strings. Its keys stay."""
        if isinstance(tree, dict):
            return {key: self.redact_tree(value) for key, value in tree.items()}
        if isinstance(tree, list):
            return [self.redact_tree(item) for item in tree]
        return self.redact(tree) if isinstance(tree, str) else tree

    def _find_values(self, text: str) -> Iterator[tuple[int, int]]:
        """Yield the start and end of each value in a text."""
        for word in self._words:
            if word in text:
                # A letter may precede the word in an escape, such as `\n`.
                pattern = rf"(?:(?<![\w-])|(?<=\\[nrt])){word}(?![\w-])"
                yield from (match.span() for match in re.finditer(pattern, text))
        for value_start, values in self._texts_by_start.items():
            start = text.find(value_start)
            while start >= 0:
                for value in values:
                    yield start, start + _common_length(value, text[start : start + len(value)])
                start = text.find(value_start, start + 1)


def hide_values(secret: Json) -> Json:
    """Return a Secret without its values, also in annotations. The keys stay."""
    redactor = Redactor([secret])

    def redact_annotation(key: str, value: str) -> str:
        is_copy = key == well_known.LAST_APPLIED or _MANIFEST.search(value)
        return HIDDEN if is_copy else redactor.redact(value)

    result = dict(secret)
    for field in _VALUE_FIELDS:
        if secret.get(field):
            result[field] = dict.fromkeys(secret[field], HIDDEN)
    if annotations := secret["metadata"].get("annotations"):
        safe = {key: redact_annotation(key, value) for key, value in annotations.items()}
        result["metadata"] = {**secret["metadata"], "annotations": safe}
    return result


def _common_length(value: str, text: str) -> int:
    """Return how many characters two strings have in common at their start."""
    for index, (expected, actual) in enumerate(zip(value, text, strict=False)):
        if expected != actual:
            return index
    return min(len(value), len(text))


def _revealing_texts(secret: Json) -> Iterator[str]:
    """Yield each form in which a program may print a Secret's values, or a part of one."""
    values = [text.encode(errors="replace") for text in _strings_in(secret.get("stringData"))]
    for encoded in _strings_in(secret.get("data")):
        if len(encoded) >= PART_CHARS_MIN:
            yield encoded
        with suppress(ValueError):  # it is not base64
            values.append(base64.b64decode(encoded))
    for value in values:
        text = value.decode(errors="replace").strip()
        if len(text) < VALUE_CHARS_MIN:
            continue
        yield from (text, base64.b64encode(value).decode())
        # These are the escapes of JSON, Python and URLs.
        yield from (json.dumps(text)[1:-1], repr(text)[1:-1], quote(text, safe=""))
        if "\ufffd" not in text:  # binary data has no lines
            parts = [*map(str.strip, text.splitlines()), *_SETTING.findall(text)]
            yield from (part for part in parts if len(part) >= PART_CHARS_MIN)


def _strings_in(field: object) -> list[str]:
    values = field.values() if isinstance(field, Mapping) else ()
    return [value for value in values if isinstance(value, str)]

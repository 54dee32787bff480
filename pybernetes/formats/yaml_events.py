"""Builds JSON values from the events of a YAML parser, and writes YAML, for `yaml_values.py`.

The parser is libyaml. Values are built and counted here in one pass: PyYAML's own constructor is
several times slower and limits neither depth nor alias expansion.

The parser reports `a: [1]` as the events MappingStart, Scalar, SequenceStart, Scalar, SequenceEnd
and MappingEnd. A "tag" is a value's YAML type. A "plain" scalar has no quotes, and its text decides
its tag; the tag "!" names no type. The module first teaches PyYAML how Kubernetes finds the tags of
plain scalars. Then come the entry points, `_Builder`, which turns events into values, and the
search for duplicate keys.
"""

import codecs
import math
import re
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice
from typing import Any, Final

import yaml

from .yaml_limits import (
    ALIASED_CHARS_MAX,
    DEPTH_MAX,
    DIRECTIVES_MAX,
    DUPLICATES_MAX,
    NODES_MAX,
    YamlError,
)

_INT_MIN: Final = -(1 << 63)
_INT_MAX: Final = (1 << 64) - 1
_EVENTS_MAX: Final = 2 * NODES_MAX + 4
"""At most two events per node, plus the stream and document events."""
_START_EVENTS: Final = (yaml.SequenceStartEvent, yaml.MappingStartEvent)
_NODE_EVENTS: Final = (*_START_EVENTS, yaml.ScalarEvent, yaml.AliasEvent)
_END_EVENTS: Final = (yaml.SequenceEndEvent, yaml.MappingEndEvent)


class _Loader(yaml.CSafeLoader):
    """Reads plain scalars as Kubernetes does: `=`, dates and base 60 are text; `y` is true."""

    bool_values = yaml.CSafeLoader.bool_values | {"y": True, "n": False}


class _Dumper(yaml.CSafeDumper):
    """Quotes every string that `_Loader` or PyYAML would read as something else."""


_TAG_PREFIX: Final = "tag:yaml.org,2002:"
_KUBERNETES_PATTERNS: Final = {
    f"{_TAG_PREFIX}bool": re.compile(
        r"([yYnN]|yes|Yes|YES|no|No|NO|true|True|TRUE|false|False|FALSE|on|On|ON|off|Off|OFF)$"
    ),
    f"{_TAG_PREFIX}int": re.compile(r"[-+]?(0b[0-1_]+|0o?[0-7_]*|0x[0-9a-fA-F_]+|[1-9][0-9_]*)$"),
    f"{_TAG_PREFIX}float": re.compile(
        r"[-+]?(\.[0-9]+|[0-9]+(\.[0-9]*)?)([eE][-+]?[0-9]+)?$|[-+]?\.(inf|Inf|INF)$|\.(nan|NaN|NAN)$"
    ),
}
"""The unquoted scalars of each type, where Kubernetes' patterns differ from PyYAML's."""
_Resolvers = list[tuple[str, re.Pattern[str]]]
"""The (tag, pattern) pairs that are tried in order to find the type of an unquoted scalar."""


def _adapt_to_kubernetes(resolvers: _Resolvers) -> _Resolvers:
    """Return PyYAML's resolvers with Kubernetes' patterns, and without those of dates and `=`."""
    adapted = [
        (tag, _KUBERNETES_PATTERNS.get(tag, pattern))
        for tag, pattern in resolvers
        if tag not in (f"{_TAG_PREFIX}timestamp", f"{_TAG_PREFIX}value")
    ]
    # Our float pattern also matches integers, so it goes last.
    return sorted(adapted, key=lambda resolver: resolver[0] == f"{_TAG_PREFIX}float")


# PyYAML looks up the resolvers by the scalar's first character.
_Loader.yaml_implicit_resolvers = {
    first: _adapt_to_kubernetes(resolvers)
    for first, resolvers in yaml.CSafeLoader.yaml_implicit_resolvers.items()
}
_Dumper.yaml_implicit_resolvers = {
    first: [*resolvers, *_Loader.yaml_implicit_resolvers[first]]
    for first, resolvers in yaml.CSafeDumper.yaml_implicit_resolvers.items()
}

_PATTERNS_BY_TAG: Final = {
    tag: pattern for entries in _Loader.yaml_implicit_resolvers.values() for tag, pattern in entries
}
"""By tag, the pattern that the text of a scalar must match."""
_CONSTRUCTED_TAGS: Final = frozenset(
    f"{_TAG_PREFIX}{name}" for name in ("bool", "float", "int", "null")
)
"""The tags of scalars that PyYAML's constructors convert for us."""
_STR_TAG = f"{_TAG_PREFIX}str"
_INT_TAG = f"{_TAG_PREFIX}int"
_MERGE_TAG = f"{_TAG_PREFIX}merge"
_MERGE_KEY: Final = object()
"""The key `<<`."""
_DIRECTIVE: Final = re.compile(rb"[\r\n\x85\xa8\xa9]%TAG[ \t]")
"""Matches a %TAG directive after any YAML line break.

The bytes 85, A8 and A9 end the UTF-8 encodings of the line breaks U+0085, U+2028 and U+2029.
"""


def load(text: bytes) -> Any:
    """Parse a single YAML document into a JSON value. Raises YamlError."""
    with _translate_errors(text):
        return _Builder(text).only_document()


def documents(text: bytes) -> list[tuple[int, Any]]:
    """Return the first line and the value of each document. Raises YamlError."""
    with _translate_errors(text):
        return list(_Builder(text).documents())


class _BlockDumper(_Dumper):
    """Writes multi-line strings as literal blocks where that is lossless."""

    def represent_text(self, text: str) -> yaml.ScalarNode:
        is_block = "\n" in text and not _OTHER_BREAKS.search(text)
        return self.represent_scalar(_STR_TAG, text, "|" if is_block else None)


_BlockDumper.add_representer(str, _BlockDumper.represent_text)
_OTHER_BREAKS: Final = re.compile("[\r\x85\u2028\u2029]")
_UNFOLDED: Final = -1
"""The line width at which libyaml never folds a long string."""


def dump(value: Any, *, sort_keys: bool, for_editing: bool = False) -> str:
    """Return a value as YAML.

    `for_editing` keeps long lines whole, and writes text as `|` blocks.
    """
    dumper = _BlockDumper if for_editing else _Dumper
    width = _UNFOLDED if for_editing else None
    return str(
        yaml.dump(value, Dumper=dumper, sort_keys=sort_keys, allow_unicode=True, width=width)
    )


@contextmanager
def _translate_errors(text: bytes) -> Iterator[None]:
    try:
        _check_directives(text)
        yield
    except yaml.reader.ReaderError as error:
        line = text.count(b"\n", 0, error.position) + 1
        raise YamlError(f"yaml: line {line}: {error.reason}") from None
    except (yaml.YAMLError, ValueError) as error:
        raise YamlError(f"yaml: {_format_error(error)}") from None


def _check_directives(text: bytes) -> None:
    if text.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        text = text.decode("utf-16").encode()
    if len(_DIRECTIVE.findall(text)) > DIRECTIVES_MAX:
        raise YamlError(f"more than {DIRECTIVES_MAX} directives")


class _LocatedError(YamlError):
    """An error whose message starts with the line of an event."""

    def __init__(self, event: yaml.Event | None, problem: str) -> None:
        super().__init__(f"line {_line(event)}: {problem}")


class _Builder:
    """Builds the JSON value of documents. Raises YamlError at the first limit exceeded."""

    def __init__(self, text: bytes) -> None:
        self._loader: Any = _Loader(text)
        self._next_event = self._loader.get_event
        self._anchors: dict[str, Any] = {}
        self._node_count = 0
        self._aliased_chars = 0

    def documents(self) -> Iterator[tuple[int, Any]]:
        """Yield the first line number and the value of each document.

        NODES_MAX limits each document, whereas ALIASED_CHARS_MAX limits all of them together.
        """
        self._next_event()  # the start of the stream
        while not isinstance(self._next_event(), yaml.StreamEndEvent):
            self._anchors = {}
            self._node_count = 0
            first_event = self._next_event()
            try:
                yield _line(first_event), self._build_value(first_event, depth=0)
            except _LocatedError:
                raise
            except YamlError as error:
                raise YamlError(f"in the document at line {_line(first_event)}: {error}") from None
            self._next_event()  # the end of the document

    def only_document(self) -> Any:
        self._next_event()  # the start of the stream
        if isinstance(self._next_event(), yaml.StreamEndEvent):
            return None
        value = self._build_value(self._next_event(), depth=0)
        self._next_event()  # the end of the document
        following = self._next_event()
        if not isinstance(following, yaml.StreamEndEvent):
            raise _LocatedError(following, "expected a single document, but found another")
        return value

    def _build_value(self, event: Any, depth: int, *, is_key: bool = False) -> Any:
        """Build the value that starts with `event`, consuming its further events."""
        event_type = type(event)
        if event_type is yaml.AliasEvent:
            if event.anchor not in self._anchors:
                raise YamlError(f"anchor {event.anchor!r} is unknown, or contains itself")
            return self._copy_aliased(self._anchors[event.anchor], depth)
        self._node_count += 1
        if self._node_count > NODES_MAX:
            raise YamlError(f"more than {NODES_MAX} keys and values")
        if (
            depth >= DEPTH_MAX and event_type is not yaml.ScalarEvent
        ):  # only a collection adds a level
            raise YamlError(f"exceeded max depth of {DEPTH_MAX}")
        if event_type is yaml.ScalarEvent:
            value = self._build_scalar(event, is_key)
            if value is _MERGE_KEY:
                return value
        elif event_type is yaml.MappingStartEvent and event.tag in (None, "!", f"{_TAG_PREFIX}map"):
            value = self._build_mapping(depth + 1)
        elif event_type is yaml.SequenceStartEvent and event.tag in (
            None,
            "!",
            f"{_TAG_PREFIX}seq",
        ):
            value = []
            while type(item := self._next_event()) is not yaml.SequenceEndEvent:
                value.append(self._build_value(item, depth + 1))
        else:
            raise _LocatedError(event, f"the tag {event.tag} cannot be converted to JSON")
        if event.anchor is not None:
            self._anchors[event.anchor] = value
        return value

    def _build_scalar(self, event: Any, is_key: bool) -> Any:
        tag = event.tag
        text = event.value
        if tag is None or tag == "!":
            is_plain, _ = event.implicit
            tag = _resolve_tag(text) if is_plain else _STR_TAG
        if tag == _STR_TAG:
            return text
        if tag == _MERGE_TAG:
            return _MERGE_KEY if is_key else text
        # With an explicit tag, as in `!!int abc`, the text has not been matched to a pattern yet.
        can_decode = tag in _CONSTRUCTED_TAGS and (
            event.tag is None or _PATTERNS_BY_TAG[tag].match(text)
        )
        if not can_decode:
            raise _LocatedError(event, f"cannot decode this scalar as {tag}")
        if text.isdigit() and text[0] != "0" and tag == _INT_TAG:  # fast path for most numbers
            value = int(text)
        else:
            value = self._loader.yaml_constructors[tag](self._loader, yaml.ScalarNode(tag, text))
        if type(value) is int and not _INT_MIN <= value <= _INT_MAX:
            return _large_int_to_float(value)
        return _require_finite(value) if type(value) is float else value

    def _build_mapping(self, depth: int) -> dict[str, Any]:
        explicit: dict[str, Any] = {}
        merged: dict[str, Any] = {}
        while type(event := self._next_event()) is not yaml.MappingEndEvent:
            key = self._build_value(event, depth, is_key=True)
            value = self._build_value(self._next_event(), depth)
            if key is not _MERGE_KEY:
                explicit[_key_text(key)] = value
                continue
            sources = value if isinstance(value, list) else [value]
            for source in reversed(sources):  # an earlier source wins
                if not isinstance(source, dict):
                    raise _LocatedError(event, "expected a mapping for merging")
                merged.update(source)
        return merged | explicit if merged else explicit

    def _copy_aliased(self, value: Any, depth: int) -> Any:
        """Return a copy of an anchored value, counted as if it were written out."""
        self._node_count += 1
        if isinstance(value, str):
            self._aliased_chars += len(value)
        if self._node_count > NODES_MAX or self._aliased_chars > ALIASED_CHARS_MAX:
            raise YamlError("document contains excessive aliasing")
        if not isinstance(value, (dict, list)):
            return value
        depth += 1
        if depth > DEPTH_MAX:
            raise YamlError(f"exceeded max depth of {DEPTH_MAX}")
        if isinstance(value, list):
            return [self._copy_aliased(item, depth) for item in value]
        return {
            self._copy_aliased(key, depth): self._copy_aliased(item, depth)
            for key, item in value.items()
        }


def duplicate_keys(text: bytes) -> list[str]:
    """Return a message for each duplicate key; none if libyaml cannot parse the text."""
    try:
        return list(islice(_duplicates(text), DUPLICATES_MAX))
    except yaml.YAMLError:
        return []


def _duplicates(text: bytes) -> Iterator[str]:
    open_collections: list[_OpenMapping | None] = []  # None stands for a sequence
    for count, event in enumerate(iter(yaml.CSafeLoader(text).get_event, None)):
        # The limits must be checked here too. `yaml_values.load` gives text that is valid JSON to
        # orjson, which keeps only the last value of a duplicate key, so no check has seen the
        # earlier values.
        if count > _EVENTS_MAX or len(open_collections) > DEPTH_MAX:
            yield f"line {_line(event)}: too many or too deeply nested values in duplicate keys"
            return
        if isinstance(event, _END_EVENTS):
            open_collections.pop()
            continue
        mapping = open_collections[-1] if open_collections else None
        if mapping is not None and isinstance(event, _NODE_EVENTS):
            mapping.is_at_key = not mapping.is_at_key
            if mapping.is_at_key and isinstance(event, yaml.ScalarEvent):
                if event.value in mapping.seen_keys:
                    yield f'line {_line(event)}: key "{event.value}" already set in map'
                mapping.seen_keys.add(event.value)
        if isinstance(event, _START_EVENTS):
            open_collections.append(
                _OpenMapping() if isinstance(event, yaml.MappingStartEvent) else None
            )


class _OpenMapping:
    """The keys of a mapping that is being read."""

    def __init__(self) -> None:
        self.seen_keys: set[str] = set()
        self.is_at_key = False
        """Whether the mapping's latest node is a key: keys and values alternate."""


def _line(event: yaml.Event | None) -> int:
    return event.start_mark.line + 1 if event and event.start_mark else 0


def _format_error(error: Exception) -> str:
    """Format a YAML error with its line number."""
    if not isinstance(error, yaml.MarkedYAMLError) or not error.problem:
        return str(error)
    mark = error.problem_mark
    return f"line {mark.line + 1}: {error.problem}" if mark is not None else error.problem


def _resolve_tag(text: str) -> str:
    """Return the tag of a plain scalar."""
    for tag, pattern in _Loader.yaml_implicit_resolvers.get(text[:1], ()):
        if pattern.match(text):
            return str(tag)
    return _STR_TAG


def _large_int_to_float(value: int) -> float:
    try:
        return float(value)
    except OverflowError:
        raise YamlError("a number is too large for JSON") from None


def _require_finite(value: float) -> float:
    if not math.isfinite(value):
        raise YamlError(f"{value} cannot be converted to JSON")
    return value


def _key_text(key: Any) -> str:
    if isinstance(key, str):
        return key
    if isinstance(key, bool):
        return "true" if key else "false"
    if isinstance(key, (int, float)):
        return str(key)
    raise YamlError(f"a {type(key).__name__} cannot be a key")

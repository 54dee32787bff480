"""Rewrites the links in HTML pages as they stream through the proxy subresource.

A page is tokenized as in browsers, just enough to find URL attributes; everything else passes
through byte for byte. The tokenizer has three states, each a method of `Links`:

- text, up to the next start tag or comment;
- inside a start tag, where each step reads one attribute;
- raw text, such as a comment or a script, up to its terminator.

A token that is cut off at the end of a chunk is buffered until the next one.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/proxy/transport.go (atomsToAttrs), and
the HTML Standard, section 13.2.5.
"""

import re
from collections.abc import Callable
from html import escape, unescape
from typing import Final

BUFFER_BYTES_MAX: Final = 64 << 10
"""Buffer limit. A longer attribute, such as an inline image, passes through unchanged."""

URLS: Final = {
    b"a": (b"href",),
    b"applet": (b"codebase",),
    b"area": (b"href",),
    b"audio": (b"src",),
    b"base": (b"href",),
    b"blockquote": (b"cite",),
    b"body": (b"background",),
    b"button": (b"formaction",),
    b"command": (b"icon",),
    b"del": (b"cite",),
    b"embed": (b"src",),
    b"form": (b"action",),
    b"frame": (b"longdesc", b"src"),
    b"head": (b"profile",),
    b"html": (b"manifest",),
    b"iframe": (b"longdesc", b"src"),
    b"img": (b"longdesc", b"src", b"usemap"),
    b"input": (b"src", b"usemap", b"formaction"),
    b"ins": (b"cite",),
    b"link": (b"href",),
    b"object": (b"classid", b"codebase", b"data", b"usemap"),
    b"q": (b"cite",),
    b"script": (b"src",),
    b"source": (b"src",),
    b"video": (b"poster", b"src"),
}
"""Attributes that hold URLs, by their element."""

_RAW_TEXT_ELEMENTS: Final = frozenset(
    (b"iframe", b"noembed", b"noframes", b"script", b"style", b"textarea", b"title", b"xmp")
)
"""Raw text elements, whose content is not parsed up to their end tag."""

_SPACE: Final = rb"[\t\n\f\r ]"
# In `<a href = "x">`, _START_TAG matches `<a`, _GAP the space after it, _NAME `href`, _EQUALS ` = `
# and _VALUE `"x"`. The possessive `*+` prevents backtracking.
_START_TAG: Final = re.compile(rb"<(?P<element>[A-Za-z][^\t\n\f\r />]*+)")
_GAP: Final = re.compile(rb"[\t\n\f\r /]*+")
_NAME: Final = re.compile(rb"[^\t\n\f\r />][^\t\n\f\r />=]*+")
_SPACES: Final = re.compile(_SPACE + rb"*+")
_EQUALS: Final = re.compile(_SPACE + rb"*+=" + _SPACE + rb"*+")
_VALUE: Final = re.compile(rb""""([^"]*+)"|'([^']*+)'|([^\t\n\f\r >"'][^\t\n\f\r >]*+)""")
"""An attribute value: in double quotes, in single quotes, or bare, with one group for each."""
_CHARACTER_REFERENCE: Final = re.compile(r"&(?:#[0-9]+|#[xX][0-9a-fA-F]+|[A-Za-z][A-Za-z0-9]*);")
"""Matches `&#38;`, `&#x26;`, `&amp;` and the like."""
_COMMENT_START: Final = b"<!--"
_COMMENT_END: Final = re.compile(rb"--!?>")
_TERMINATOR_BYTES_MAX: Final = len(b"</textarea>")
"""The longest terminator of a comment or raw text element."""

_Step = tuple[int, bytes]
"""The offset up to which input was consumed, and the output for it."""


class Links:
    """A streaming link rewriter for one page."""

    def __init__(self, rewrite: Callable[[str], str]) -> None:
        """Start a page. `rewrite` maps a URL to its replacement."""
        self._rewrite = rewrite
        self._read_next = self._read_text
        self._buffered = b""
        self._element = b""
        self._terminator = _COMMENT_END
        """What ends the current raw text."""

    def feed(self, data: bytes) -> bytes:
        """Consume a chunk and return the output that is ready."""
        page = self._buffered + data
        offset = 0
        output: list[bytes] = []
        while offset < len(page):
            step = self._read_next(page, offset)
            if step is None:
                if len(page) - offset < BUFFER_BYTES_MAX:
                    break
                step = len(page), page[offset:]  # too long to buffer
            offset, piece = step
            output.append(piece)
        self._buffered = page[offset:]
        return b"".join(output)

    def finish(self) -> bytes:
        """Return the buffered bytes at the end of the page."""
        rest = self._buffered
        self._buffered = b""
        return rest

    # --- states: each takes one step, or returns None if it needs more input ---

    def _read_text(self, page: bytes, offset: int) -> _Step | None:
        tag_offset = page.find(b"<", offset)
        if tag_offset != offset:
            until = len(page) if tag_offset < 0 else tag_offset
            return until, page[offset:until]
        start_tag = _START_TAG.match(page, offset)
        if start_tag is not None:
            if start_tag.end() == len(page):
                return None  # the element's name may continue in the next chunk
            self._element = start_tag["element"].lower()
            self._read_next = self._read_attribute
            return start_tag.end(), start_tag[0]
        # This also matches a `<!--` that is cut off by the end of the chunk.
        if _COMMENT_START.startswith(page[offset : offset + len(_COMMENT_START)]):
            if len(page) < offset + len(_COMMENT_START):
                return None
            self._terminator = _COMMENT_END
            self._read_next = self._read_raw_text
            # The dashes are not consumed, since `<!-->` is a whole comment.
            return offset + len(b"<!"), b"<!"
        return offset + 1, b"<"

    def _read_raw_text(self, page: bytes, offset: int) -> _Step | None:
        match = self._terminator.search(page, offset)
        if match is not None:
            self._read_next = self._read_text
            return match.end(), page[offset : match.end()]
        # Hold back the last bytes, which may be the start of the terminator.
        until = len(page) - _TERMINATOR_BYTES_MAX
        return (until, page[offset:until]) if until > offset else None

    def _read_attribute(self, page: bytes, offset: int) -> _Step | None:
        name_start = _skip(_GAP, page, offset)
        if page.startswith(b">", name_start):
            self._read_next = self._read_text
            if self._element in _RAW_TEXT_ELEMENTS:
                self._terminator = _end_tag_pattern(self._element)
                self._read_next = self._read_raw_text
            return name_start + 1, page[offset : name_start + 1]
        name_end = _skip(_NAME, page, name_start)
        if _skip(_SPACES, page, name_end) == len(page):
            return None  # its value may be in the next chunk
        value_start = _skip(_EQUALS, page, name_end)
        if value_start == name_end or page.startswith(b">", value_start):
            return value_start, page[offset:value_start]  # an attribute without a value
        value = _VALUE.match(page, value_start)
        if value is None or value.end() == len(page):
            return None
        new_value = value[0]
        if page[name_start:name_end].lower() in URLS.get(self._element, ()):
            new_value = self._rewrite_value(value)
        return value.end(), page[offset:value_start] + new_value

    def _rewrite_value(self, value: re.Match[bytes]) -> bytes:
        """Return an attribute value with its URL rewritten."""
        # `lastindex` is the one group of _VALUE that matched: the value without its quotes.
        text = value[value.lastindex or 0].decode("utf-8", "surrogateescape")
        url = _CHARACTER_REFERENCE.sub(lambda match: unescape(match[0]), text)
        new_url = self._rewrite(url)
        if new_url == url:
            return value[0]
        return b'"' + escape(new_url).encode("utf-8", "surrogateescape") + b'"'


def _skip(pattern: re.Pattern[bytes], page: bytes, offset: int) -> int:
    """Return the end of the pattern's match at `offset`, or `offset` if it does not match."""
    match = pattern.match(page, offset)
    return offset if match is None else match.end()


def _end_tag_pattern(element: bytes) -> re.Pattern[bytes]:
    return re.compile(rb"</" + element + rb"(?=[\t\n\f\r />])", re.IGNORECASE)

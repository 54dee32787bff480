"""Rewrites the links in HTML pages as they stream through the proxy.

Pure. A page is tokenized as in browsers, just enough to find URL attributes; everything else passes
through byte for byte.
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

_RAW: Final = frozenset(
    (b"iframe", b"noembed", b"noframes", b"script", b"style", b"textarea", b"title", b"xmp")
)
"""Raw text elements, whose content is not parsed up to their end tag."""

_SPACE: Final = rb"[\t\n\f\r ]"
_START: Final = re.compile(rb"<([A-Za-z][^\t\n\f\r />]*+)")
_GAP: Final = re.compile(rb"[\t\n\f\r /]*+")
_NAME: Final = re.compile(rb"[^\t\n\f\r />][^\t\n\f\r />=]*+")
_SPACES: Final = re.compile(_SPACE + rb"*+")
_EQUALS: Final = re.compile(_SPACE + rb"*+=" + _SPACE + rb"*+")
_VALUE: Final = re.compile(rb""""([^"]*+)"|'([^']*+)'|([^\t\n\f\r >"'][^\t\n\f\r >]*+)""")
_REFERENCE: Final = re.compile(r"&(?:#[0-9]+|#[xX][0-9a-fA-F]+|[A-Za-z][A-Za-z0-9]*);")
_COMMENT: Final = b"<!--"
_COMMENT_END: Final = re.compile(rb"--!?>")
_END_BYTES_MAX: Final = len(b"</textarea>")
"""The longest terminator of a comment or raw text element."""

_Step = tuple[int, bytes]
"""The offset up to which input was consumed, and the output for it."""


class Links:
    """A streaming link rewriter for one page."""

    def __init__(self, rewrite: Callable[[str], str]) -> None:
        """`rewrite` maps a URL to its replacement."""
        self._rewrite = rewrite
        self._state = self._text
        self._rest = b""
        self._element = b""
        self._end = _COMMENT_END

    def feed(self, data: bytes) -> bytes:
        """Consume a chunk and return the output that is ready."""
        page = self._rest + data
        at = 0
        output: list[bytes] = []
        while at < len(page):
            step = self._state(page, at)
            if step is None:
                if len(page) - at < BUFFER_BYTES_MAX:
                    break
                step = len(page), page[at:]
            at, new = step
            output.append(new)
        self._rest = page[at:]
        return b"".join(output)

    def finish(self) -> bytes:
        """Return the buffered bytes at the end of the page."""
        rest = self._rest
        self._rest = b""
        return rest

    # --- states: each takes one step, or returns None if it needs more input ---

    def _text(self, page: bytes, at: int) -> _Step | None:
        tag = page.find(b"<", at)
        if tag != at:
            until = len(page) if tag < 0 else tag
            return until, page[at:until]
        start = _START.match(page, at)
        if start is not None:
            if start.end() == len(page):
                return None
            self._element, self._state = start[1].lower(), self._tag
            return start.end(), start[0]
        if _COMMENT.startswith(page[at : at + len(_COMMENT)]):
            if len(page) < at + len(_COMMENT):
                return None
            self._end, self._state = _COMMENT_END, self._raw
            return at + len(b"<!"), b"<!"  # `<!-->` is a whole comment
        return at + 1, b"<"

    def _raw(self, page: bytes, at: int) -> _Step | None:
        match = self._end.search(page, at)
        if match is not None:
            self._state = self._text
            return match.end(), page[at : match.end()]
        until = len(page) - _END_BYTES_MAX
        return (until, page[at:until]) if until > at else None

    def _tag(self, page: bytes, at: int) -> _Step | None:
        start = _end(_GAP, page, at)
        if page.startswith(b">", start):
            self._state = self._text
            if self._element in _RAW:
                self._end, self._state = _end_of(self._element), self._raw
            return start + 1, page[at : start + 1]
        end = _end(_NAME, page, start)
        if _end(_SPACES, page, end) == len(page):
            return None  # its value may be in the next chunk
        equals = _end(_EQUALS, page, end)
        if equals == end or page.startswith(b">", equals):
            return equals, page[at:equals]
        value = _VALUE.match(page, equals)
        if value is None or value.end() == len(page):
            return None
        new = value[0]
        if page[start:end].lower() in URLS.get(self._element, ()):
            new = self._link(value)
        return value.end(), page[at:equals] + new

    def _link(self, value: re.Match[bytes]) -> bytes:
        """Return an attribute value with its URL rewritten."""
        text = value[value.lastindex or 0].decode("utf-8", "surrogateescape")
        url = _REFERENCE.sub(lambda match: unescape(match[0]), text)
        new = self._rewrite(url)
        if new == url:
            return value[0]
        return b'"' + escape(new).encode("utf-8", "surrogateescape") + b'"'


def _end(pattern: re.Pattern[bytes], page: bytes, at: int) -> int:
    """Return the end of the pattern's match at `at`, or `at` if it does not match."""
    match = pattern.match(page, at)
    return at if match is None else match.end()


def _end_of(element: bytes) -> re.Pattern[bytes]:
    return re.compile(rb"</" + element + rb"(?=[\t\n\f\r />])", re.IGNORECASE)

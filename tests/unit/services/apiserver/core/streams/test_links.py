"""The proxy subresource rewrites links in HTML so that they go through the proxy."""

from html.parser import HTMLParser
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.services.apiserver.core.streams.links import BUFFER_BYTES_MAX, URLS, Links


def add_prefix(url: str) -> str:
    return "/ours" + url if url.startswith("/") else url


def rewritten(*chunks: bytes) -> bytes:
    links = Links(add_prefix)
    return b"".join([*map(links.feed, chunks), links.finish()])


@pytest.mark.parametrize(
    ("page", "expected"),
    [
        ('<a href="/x">test</a>', '<a href="/ours/x">test</a>'),
        ("<A HREF='/x'>", '<A HREF="/ours/x">'),
        ("<a class=b href=/x>", '<a class=b href="/ours/x">'),
        ('<a\n  id="1"\n  href = "/x"/>', '<a\n  id="1"\n  href = "/ours/x"/>'),
        ('<a title="1 > 0" href="/x">', '<a title="1 > 0" href="/ours/x">'),
        ('<a href="/x?a=1&amp;b=2">', '<a href="/ours/x?a=1&amp;b=2">'),
        ('<a href="/x?a=1&copy=2">', '<a href="/ours/x?a=1&amp;copy=2">'),
        ('<a href="&#47;x">', '<a href="/ours/x">'),
        ('<a href="/ä">', '<a href="/ours/ä">'),
        ('<form action="/x"><q cite="/y">', '<form action="/ours/x"><q cite="/ours/y">'),
        ('<img src="/x" srcset="/y 2x">', '<img src="/ours/x" srcset="/y 2x">'),
        ('<script src="/x"></script>', '<script src="/ours/x"></script>'),
        ('<!--><a href="/x">-->', '<!--><a href="/ours/x">-->'),
        ("<p>1 < 2 <3</p", "<p>1 < 2 <3</p"),
        ('<a href><a href=><a href="/x"', '<a href><a href=><a href="/x"'),
    ],
)
def test_only_urls_are_rewritten(page: str, expected: str) -> None:
    assert rewritten(page.encode()).decode() == expected


@pytest.mark.parametrize(
    "page",
    [
        '<a href="x"><a href="http://h/x"><a href="#x"><a href="mailto:x">',
        '<p href="/x"><a data-href="/x" title=\'href="/x"\'>',
        '<!-- <a href="/x"> --!>',
        "<script>a = '<a href=\"/x\">'</script >",
        '<style><a href="/x"></styles></STYLE>',
        '<textarea><a href="/x"></textarea>',
        "\x00\xff<\xe4>",
    ],
)
def test_other_content_is_unchanged(page: str) -> None:
    assert rewritten(page.encode("latin-1")) == page.encode("latin-1")


PAGE = (
    b'<!DOCTYPE html><html manifest=/m><!-- <a href="/no"> --><title></titles></title>'
    b"<body background='/b'>\xff<script>'</scripts><a href=\"/no\">'</script>"
    b'<a\thref = /a>1</a><video src="/v" poster="/p"></video><a title=">" href="/e&quot;">'
)


@pytest.mark.core
@given(st.lists(st.integers(0, len(PAGE)), max_size=12))
def test_result_does_not_depend_on_chunk_boundaries(cuts: list[int]) -> None:
    offsets = sorted({0, len(PAGE), *cuts})
    chunks = [PAGE[start:end] for start, end in pairwise(offsets)]
    assert rewritten(*chunks) == rewritten(PAGE)
    assert rewritten(PAGE).count(b'"/ours/') == 6


@given(st.text("<>/!-=\"' ahrefscipt&;", max_size=60).map(str.encode))
def test_identity_rewrite_preserves_any_input(page: bytes) -> None:
    links = Links(lambda url: url)
    assert b"".join([links.feed(page[:9]), links.feed(page[9:]), links.finish()]) == page


class UrlCollector(HTMLParser):
    """Collects the URLs that an HTML parser finds."""

    def __init__(self, page: str) -> None:
        super().__init__()
        self.found: list[str | None] = []
        self.feed(page)
        self.close()

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        url_attributes = URLS.get(tag.encode(), ())
        self.found += [value for name, value in attrs if name.encode() in url_attributes]


URL = st.text("/a?&;=\"'<>#ä% ", min_size=1, max_size=12).map("/{}".format)


@pytest.mark.core
@given(st.lists(URL, max_size=5))
def test_html_parser_finds_the_rewritten_urls(urls: list[str]) -> None:
    escaped = [url.replace("&", "&amp;").replace('"', "&quot;") for url in urls]
    page = "".join(f'<p title="/t"><img src="{url}">' for url in escaped)
    assert UrlCollector(rewritten(page.encode()).decode()).found == [
        add_prefix(url) for url in urls
    ]


def test_oversized_attribute_is_not_buffered() -> None:
    links = Links(add_prefix)
    start = b'<img src="data:' + b"A" * BUFFER_BYTES_MAX
    assert links.feed(start) == start
    assert links.feed(b'A=="><a href="/x">') == b'A=="><a href="/ours/x">'


def test_unterminated_comment_is_streamed() -> None:
    links = Links(add_prefix)
    assert len(links.feed(b"<!--" + b"-" * 1_000)) > 900

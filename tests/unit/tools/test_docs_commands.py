"""What the copy buttons of the site copy."""

import html
import re
import runpy

import pytest

from tests.support.paths import ROOT

render = runpy.run_path(str(ROOT / "tools/docs_commands.py"))["render"]


@pytest.mark.parametrize(
    ("block", "copied"),
    [
        ("$ a   # why\n<b>output\n$ b '# c'", "a\nb '# c'"),
        ('# a\none# b "<i>" &\noutput', 'a\nb "<i>" &'),
        ("$ a \\\n    b\n    output", "a \\\n    b"),
        (
            "$ a <<'EOF' | b\n# c\n\nd  # e\nEOF\noutput\n$ f",
            "a <<'EOF' | b\n# c\n\nd  # e\nEOF\nf",
        ),
        ("$ cat <<<word\nword", "cat <<<word"),
    ],
)
def test_a_block_shows_everything_and_copies_only_commands(block: str, copied: str) -> None:
    page = render(block)
    assert html.unescape(re.sub(r"<[^>]*>", "", page)) == block
    assert [*map(html.unescape, re.findall(r'data-copy="([^"]*)"', page))] == [copied]

"""Links, anchors and paths in Markdown files, and references to pages in code, all resolve."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.support.paths import ROOT

FENCED = re.compile(r"^```.*?^```$", re.DOTALL | re.MULTILINE)
HEADING = re.compile(r"^#+ (.+)$", re.MULTILINE)
LINK = re.compile(r"\]\(([^):\s]+)\)")
PATH = re.compile(r"`((?:pybernetes|services|tests|docs|protos|examples|tools)/[\w./-]*)`")
REFERENCE = re.compile(r'(?<![\w/])(docs/[\w/-]+\.md)(?:#([\w-]+)|, "([^"\n]+)")?')


def files(*patterns: str) -> list[Path]:
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", *patterns]
    names = subprocess.check_output(command, cwd=ROOT, text=True).split("\0")
    return [ROOT / name for name in names if (ROOT / name).is_file()]


def prose(page: Path) -> str:
    return FENCED.sub("", page.read_text())


def slug(heading: str) -> str:
    """Return the anchor that GitHub gives a heading."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def resolves(target: Path, anchor: str) -> bool:
    return target.exists() and (not anchor or anchor in map(slug, HEADING.findall(prose(target))))


def test_an_anchor_resolves_only_to_a_heading(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text("## `kubectl top`, CRI-O (HPA)\n```sh\n# comment\n```\n")
    assert resolves(page, "kubectl-top-cri-o-hpa")
    assert not resolves(page, "comment")
    assert not resolves(tmp_path / "missing.md", "")


def test_relative_links_and_their_anchors_resolve() -> None:
    broken = []
    for page in files("*.md"):
        for link in LINK.findall(prose(page)):
            path, _, anchor = link.partition("#")
            if not resolves(page.parent / path if path else page, anchor):
                broken.append(f"{page.relative_to(ROOT)}: {link}")
    assert broken == []


def test_source_paths_in_pages_exist() -> None:
    """ADRs are exempt: they describe the code as it was when they were written."""
    missing = [
        f"{page.relative_to(ROOT)}: {path}"
        for page in files("*.md", ":!docs/adr")
        for path in PATH.findall(prose(page))
        if not (ROOT / path).exists()
    ]
    assert missing == []


@pytest.mark.core
def test_references_to_pages_in_code_resolve() -> None:
    broken = [
        f"{source.relative_to(ROOT)}: {page} {anchor}{heading}"
        for source in files("*.py", "*.proto", "*.sh", "*.toml", "*.yml", "*.yaml", "Makefile")
        for page, anchor, heading in REFERENCE.findall(source.read_text())
        if not resolves(ROOT / page, anchor or slug(heading))
    ]
    assert broken == []


def test_adr_numbers_are_unique() -> None:
    numbers = sorted(page.name[:4] for page in files("docs/adr/0*.md"))
    assert numbers == sorted(set(numbers))


def test_the_adr_index_lists_every_adr_by_its_title() -> None:
    index = (ROOT / "docs/adr/README.md").read_text()
    entries = re.findall(r"^(\d+\.) \[(.+)\]\((.+\.md)\)", index, re.MULTILINE)
    assert {name: f"{number} {title}" for number, title, name in entries} == {
        page.name: HEADING.findall(prose(page))[0] for page in files("docs/adr/0*.md")
    }


def test_the_index_links_to_every_page() -> None:
    linked = {ROOT / "docs" / link for link in LINK.findall(prose(ROOT / "docs/index.md"))}
    assert set(files("docs/*.md", ":!docs/adr/0*", ":!docs/index.md")) - linked == set()

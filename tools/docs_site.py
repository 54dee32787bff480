"""MkDocs hooks that make links to files outside docs/ work on the site as they do on GitHub.

Each linked file is published below `repository/`, and the link is rewritten to match.
"""

import os
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parents[1]
DOCS = ROOT / "docs"
LOGO = ROOT / "pybernetes/console/static/icon.svg"
LINK = re.compile(r"(?<=\]\()[^):#\s]+(?=[)#])")
"""The path of a relative link."""
CODE = re.compile(r"`[^`\n]+`")


def target(source: File, link: str) -> Path:
    """Return the linked file; a directory stands for its README, as on GitHub."""
    path = (Path(source.abs_src_path).parent / link).resolve()
    return path / "README.md" if path.is_dir() else path


def site_path(path: Path) -> str:
    """Return where a file of the repository is published, relative to the site's root."""
    if path.is_relative_to(DOCS):
        return path.relative_to(DOCS).as_posix()
    return f"repository/{path.relative_to(ROOT).as_posix()}"


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the logo to the site, and every file that a page links to."""
    files.append(File.generated(config, LOGO.name, abs_src_path=str(LOGO)))
    pages = list(files.documentation_pages())
    for page in pages:  # the list grows as linked pages are discovered
        for link in LINK.findall(page.content_string):
            path = target(page, link)
            if path.is_file() and site_path(path) not in files.src_uris:
                file = File(site_path(path), None, config.site_dir, config.use_directory_urls)
                file.abs_src_path = str(path)
                files.append(file)
                if file.is_documentation_page():
                    pages.append(file)
    return files


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    """Return a page's Markdown with its relative links pointing to the published files."""
    if page.is_top_level:  # its sidebar would list only itself
        page.meta["hide"] = ["navigation"]
    # In a table, GitHub needs a pipe in code to be escaped; MkDocs would show the backslash.
    markdown = CODE.sub(lambda code: code[0].replace("\\|", "|"), markdown)
    directory = os.path.dirname(page.file.src_uri) or "."

    def rewrite_link(link: re.Match[str]) -> str:
        linked_file = target(page.file, link[0])
        return os.path.relpath(site_path(linked_file), directory)

    return LINK.sub(rewrite_link, markdown)

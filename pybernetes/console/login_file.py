"""The file through which a browser gets its login link, which must stay off command lines.

Every local user can read a command line. So the browser opens a private file, which redirects it.
The file is directly in the home directory, because a browser that is installed as a snap can read
neither hidden directories nor the host's /tmp.
"""

import html
import os
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

from pybernetes.component.clock import SystemClock

from .core.sessions import LOGIN_LIFETIME_S

PREFIX = "pybernetes-console-login-"
SUFFIX = ".html"
_PAGE = """<!doctype html>
<meta charset="utf-8">
<meta http-equiv="refresh" content="0; url={link}">
<title>Pybernetes console</title>
<a href="{link}">Open the Pybernetes console</a>
"""


def write(home: Path, link: str) -> Path:
    """Write a new file that only this user can read, and return its path. Raises OSError."""
    _remove_expired(home)
    descriptor, name = tempfile.mkstemp(prefix=PREFIX, suffix=SUFFIX, dir=home)
    with open(descriptor, "w", encoding="utf-8") as file:
        file.write(_PAGE.format(link=html.escape(link)))
    return Path(name)


def url_of(path: Path, browser: str, environment: Mapping[str, str]) -> str:
    """Return the URL by which a browser finds a file.

    A Windows program sees WSL's files as a network share. wslview translates the path by itself.
    """
    distribution = environment.get("WSL_DISTRO_NAME")
    if distribution and os.path.realpath(browser).lower().endswith(".exe"):
        return f"file://wsl.localhost/{quote(distribution)}{quote(os.fsencode(path))}"
    return path.as_uri()


def _remove_expired(home: Path) -> None:
    """Remove the files that killed consoles have left. The eight `?` match mkstemp's part."""
    oldest_valid_s = SystemClock().now().timestamp() - LOGIN_LIFETIME_S
    for path in home.glob(f"{PREFIX}????????{SUFFIX}"):
        with suppress(FileNotFoundError):  # another console has removed it
            if path.lstat().st_mtime < oldest_valid_s:
                path.unlink()

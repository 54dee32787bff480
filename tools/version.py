"""The package's version, which hatchling reads when it builds.

The commit that changes RELEASE has the subject `Release RELEASE`, and exactly that version. Later
commits have RELEASE.TIME.COUNT. TIME (YYYYMMDDhhmmss, UTC) is that of the newest commit, so shallow
clones and archives sort correctly too. COUNT is the number of commits, which orders those of one
second. No tags are needed. An sdist has its version in PKG-INFO, and a tree without any git
information gets RELEASE.
"""

import shutil
import subprocess
import time
from pathlib import Path

RELEASE = "0.6.0"
ARCHIVED = "$Format:%ct %f$"
"""`git archive` replaces this with the commit's time and subject; see .gitattributes."""


def version() -> str:
    """Return the version of the source tree that holds this file."""
    root = Path(__file__).parents[1]
    log = ARCHIVED
    # ignore a repository that only encloses this tree
    if (root / ".git").exists() and shutil.which("git"):
        command = ("git", "-c", f"safe.directory={root}", "log", "--no-show-signature")
        log = subprocess.check_output((*command, "--format=%ct %f"), cwd=root, text=True)
    times, subjects = zip(*(line.split(" ") for line in log.splitlines()), strict=True)
    if not times[0].isdigit() or subjects[0] == f"Release-{RELEASE}":
        return RELEASE
    newest = time.strftime("%Y%m%d%H%M%S", time.gmtime(max(map(int, times))))
    return f"{RELEASE}.{newest}.{len(times)}"

"""The package's version, which hatchling reads when it builds: RELEASE.TIME.COUNT.

TIME (YYYYMMDDhhmmss, UTC) is that of the newest commit, so shallow clones and archives sort
correctly too. COUNT is the number of commits, which orders those of one second. No tags are needed.
An sdist has its version in PKG-INFO, and a tree without any git information gets RELEASE.1.
"""

import shutil
import subprocess
import time
from pathlib import Path

RELEASE = "0.1"
ARCHIVED_AT = "$Format:%ct$"
"""`git archive` replaces this with the commit's time; see .gitattributes."""


def version() -> str:
    """Return the version of the source tree that holds this file."""
    root = Path(__file__).parents[1]
    # ignore a repository that only encloses this tree
    if (root / ".git").exists() and shutil.which("git"):
        command = ("git", "-c", f"safe.directory={root}", "log", "--no-show-signature")
        times = subprocess.check_output((*command, "--format=%ct"), cwd=root, text=True).split()
    elif ARCHIVED_AT.isdigit():
        times = [ARCHIVED_AT]
    else:
        return f"{RELEASE}.1"
    newest = time.strftime("%Y%m%d%H%M%S", time.gmtime(max(map(int, times))))
    return f"{RELEASE}.{newest}.{len(times)}"

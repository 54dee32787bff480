"""Recognizes a kuttl test case by its files, such as `00-install.yaml` and `00-assert.yaml`.

`pybernetes explore` also accepts a plain directory of manifests, and must tell the two apart. Every
exploration imports this module, so it imports nothing slow.
"""

import re
from collections import Counter
from pathlib import Path

from pybernetes.machinery.resource import Json

from .. import manifests

SUITE = "kuttl-test.yaml"
GROUP = "kuttl.dev/"
NAME = re.compile(r"((?P<index>[0-9]+)-)?(?P<word>[^-.]+)(-[^.]+)?((\.gotmpl)?\.yaml)?")
"""Matches the name of a step's file or directory.

In `01-assert-pods.yaml`, `index` is `01`, the number of the step, and `word` is `assert`.
"""


def role_of(path: Path) -> str:
    """Return what kuttl does with a file, by its name: `apply`, `assert` or `error`."""
    match = NAME.fullmatch(path.name)
    word = match["word"].lower() if match else ""
    return {"assert": "assert", "errors": "error"}.get(word, "apply")


def objects_in(path: Path) -> list[Json]:
    """Return the objects of a file, which may have none. Raises ValueError and OSError."""
    return manifests.parse(str(path), path.read_bytes())


def has_group(path: Path, group: str) -> bool:
    """Return whether a manifest has an object of an API group, which is given with its slash."""
    if not path.is_file():
        return False
    # A plain search avoids parsing most files. Removing NUL bytes lets it work for UTF-16 too.
    if group.encode() not in path.read_bytes().replace(b"\0", b""):
        return False
    try:
        return any(obj["apiVersion"].startswith(group) for obj in objects_in(path))
    except ValueError:
        return True  # the syntax error is reported later, when the file is loaded


def is_case(directory: Path) -> bool:
    """Return whether a directory has an assert file, an errors file or an object of kuttl.dev."""
    # These are files such as `00-assert.yaml`, and `00-install/app.yaml` in a step's directory.
    files = [*directory.glob("[0-9]*-*.yaml"), *directory.glob("[0-9]*-*/[!0-9]*.yaml")]
    step_of = {file: str(file.relative_to(directory)).split("-")[0] for file in files}
    files_per_step = Counter(step_of.values())
    for file in files:
        # If a file such as 2-errors-page.yaml is alone in its step, it is an ordinary manifest.
        is_plain_step = "errors-" in file.name and files_per_step[step_of[file]] == 1
        if role_of(file) != "apply" and not is_plain_step:
            return True
    return any(has_group(file, GROUP) for file in files)

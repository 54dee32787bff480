"""Tells a kuttl test case from a plain scenario. Every exploration imports it, so it is light."""

import re
from collections import Counter
from pathlib import Path

from pybernetes.machinery.resource import Json

from .. import manifests

SUITE = "kuttl-test.yaml"
GROUP = "kuttl.dev/"
NAME = re.compile(r"((?P<index>[0-9]+)-)?(?P<word>[^-.]+)(-[^.]+)?((\.gotmpl)?\.yaml)?")


def role_of(path: Path) -> str:
    """Return `apply`, `assert` or `error`."""
    word = match["word"].lower() if (match := NAME.fullmatch(path.name)) else ""
    return {"assert": "assert", "errors": "error"}.get(word, "apply")


def objects_in(path: Path) -> list[Json]:
    """Return the objects of a file, which may have none. Raises ValueError and OSError."""
    return manifests.parse(str(path), path.read_bytes())


def has_group(path: Path, group: str) -> bool:
    """Whether a manifest has an object of an API group, which is given with its slash."""
    if not path.is_file() or group.encode() not in path.read_bytes().replace(b"\0", b""):  # UTF-16
        return False
    try:
        return any(each["apiVersion"].startswith(group) for each in objects_in(path))
    except ValueError:
        return True  # it is reported together with the other problems


def is_case(directory: Path) -> bool:
    """Whether a directory has an assert file, an errors file or an object of kuttl.dev."""
    files = [*directory.glob("[0-9]*-*.yaml"), *directory.glob("[0-9]*-*/[!0-9]*.yaml")]
    numbers = {each: str(each.relative_to(directory)).partition("-")[0] for each in files}
    counts = Counter(numbers.values())
    # On its own, 2-errors-page.yaml is a plain step.
    return any(
        role_of(each) != "apply" and ("errors-" not in each.name or counts[numbers[each]] > 1)
        for each in files
    ) or any(has_group(each, GROUP) for each in files)

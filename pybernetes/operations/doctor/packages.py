"""Compares the installed packages with the versions that Pybernetes and its dependencies need.

pip lets a later installation break those of an earlier one. This module must work even then.
"""

import shlex
import sys
from collections.abc import Iterator
from importlib import metadata, util
from pathlib import Path

from packaging.requirements import Requirement

from pybernetes.cluster import overwritten_modules

from .checks import ERROR, OK, WARNING, Check


def checks() -> list[Check]:
    """Return an error for each unmet requirement and each overwritten module, or else one check."""
    try:
        package = metadata.distribution("pybernetes")
    except metadata.PackageNotFoundError:
        cause = "Pybernetes is not installed as a package, so its requirements are unknown"
        return [Check("packages", WARNING, cause, _install(str(Path(__file__).parents[3])))]
    errors = list(_unmet(package, set()))
    for conflict in overwritten_modules.find():
        errors.append(Check("packages", ERROR, conflict.cause, conflict.fix))
    return errors or [Check("packages", OK, "all have supported versions")]


def _install(requirement: str) -> str:
    """Return a command for this environment, which may not be active; uv's have no pip."""
    if util.find_spec("pip"):
        return shlex.join([sys.executable, "-m", "pip", "install", requirement])
    return shlex.join(["uv", "pip", "install", "--python", sys.executable, requirement])


def _unmet(package: metadata.Distribution, seen: set[str]) -> Iterator[Check]:
    for needed in map(Requirement, package.requires or ()):
        if needed.marker and not needed.marker.evaluate({"extra": ""}):
            continue
        try:
            found = metadata.distribution(needed.name)
        except metadata.PackageNotFoundError:
            found = None
        if not (found and needed.specifier.contains(found.version, prereleases=True)):
            wanted = f"{needed.name}{needed.specifier}"
            state = f"{found.version} is installed" if found else "it is not installed"
            cause = f"{package.name} {package.version} needs {wanted}, but {state}"
            yield Check("packages", ERROR, cause, _install(wanted))
        elif needed.name not in seen:
            seen.add(needed.name)
            yield from _unmet(found, seen)

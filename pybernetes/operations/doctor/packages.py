"""Compares the installed packages with the versions that Pybernetes and its dependencies need.

pip lets a later installation break the requirements of an earlier one, or overwrite its modules.
This check of `pybernetes doctor` must work even then.
"""

import shlex
import sys
from collections.abc import Iterator
from importlib import metadata, util
from pathlib import Path

from packaging.requirements import Requirement

from pybernetes.cluster import overwritten_modules
from pybernetes.primitives import compression

from .checks import ERROR, OK, WARNING, Check


def checks() -> list[Check]:
    """Return an error for each unmet requirement and overwritten module; one OK if there are
    none.

    A warning follows for each compression module that this Python lacks.
    """
    try:
        package = metadata.distribution("pybernetes")
    except metadata.PackageNotFoundError:
        cause = "Pybernetes is not installed as a package, so its requirements are unknown"
        return [Check("packages", WARNING, cause, _install_command(str(Path(__file__).parents[3])))]
    errors = list(_check_requirements(package, set()))
    for conflict in overwritten_modules.find():
        errors.append(Check("packages", ERROR, conflict.cause, conflict.fix))
    results = errors or [Check("packages", OK, "all have supported versions")]
    for optional in compression.OPTIONAL:
        if not optional.is_available():
            results.append(Check("packages", WARNING, optional.cause, optional.fix))
    return results


def _install_command(requirement: str) -> str:
    """Return the command that installs a requirement into this environment, active or not.

    An environment that uv has created has no pip.
    """
    if util.find_spec("pip"):
        return shlex.join([sys.executable, "-m", "pip", "install", requirement])
    return shlex.join(["uv", "pip", "install", "--python", sys.executable, requirement])


def _check_requirements(package: metadata.Distribution, seen: set[str]) -> Iterator[Check]:
    """Yield an error for each unmet requirement of a package, and of its dependencies."""
    for needed in map(Requirement, package.requires or ()):
        if needed.marker and not needed.marker.evaluate({"extra": ""}):
            continue  # needed only for an extra, or on another platform
        try:
            installed = metadata.distribution(needed.name)
        except metadata.PackageNotFoundError:
            installed = None
        if not (installed and needed.specifier.contains(installed.version, prereleases=True)):
            wanted = f"{needed.name}{needed.specifier}"
            state = f"{installed.version} is installed" if installed else "it is not installed"
            cause = f"{package.name} {package.version} needs {wanted}, but {state}"
            yield Check("packages", ERROR, cause, _install_command(wanted))
        elif needed.name not in seen:
            seen.add(needed.name)
            yield from _check_requirements(installed, seen)

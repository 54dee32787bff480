"""Finds a container's program, and executes it."""

import os
from collections.abc import Mapping, Sequence
from typing import NoReturn

from ...spec import STANDARD_PATH, StartError


def execute(argv: Sequence[str], env: Mapping[str, str]) -> NoReturn:
    """Replace this process with a program. Raises StartError."""
    name = argv[0]
    denial = None
    for path in _candidates(name, env):
        try:
            os.execve(path, [*argv], env)
        except (FileNotFoundError, NotADirectoryError):
            continue
        except PermissionError as error:
            denial = error
        except OSError as error:
            raise StartError(f'exec: "{name}": {error.strerror}') from error
    if denial is not None:
        raise StartError(f'exec: "{name}": {denial.strerror}') from denial
    raise StartError(f'exec: "{name}": No such file or directory')


def _candidates(name: str, env: Mapping[str, str]) -> list[str]:
    """Return the paths at which a program may be, in the order of PATH."""
    if "/" in name:
        return [name]
    directories = env.get("PATH", STANDARD_PATH).split(":")
    return [f"{directory or '.'}/{name}" for directory in directories]

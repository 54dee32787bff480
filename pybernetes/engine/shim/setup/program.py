"""Finds a container's program, and executes it.

As with runc, the container fails to start if its program is missing. If the program exists but
cannot run, such as a script with CRLF or a binary for another processor, the container does start,
logs the error and exits.
"""

import errno
import os
import stat
import sys
from collections.abc import Mapping, Sequence
from typing import NoReturn

from pybernetes.linux.libc import checked, libc
from pybernetes.linux.mounting import AT_FDCWD

from ...spec import STANDARD_PATH, StartError
from .. import exit_codes

AT_EACCESS = 0x200
"""Check with the effective user and capabilities, as the exec will."""


def find(name: str, env: Mapping[str, str]) -> str:
    """Return the path of a program that this process may execute. Raises StartError."""
    cause: OSError = FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
    for path in _candidates(name, env):
        try:
            _require_executable(path)
        except FileNotFoundError, NotADirectoryError:
            continue
        except OSError as error:
            cause = error
        else:
            return path
    raise StartError(f'exec: "{name}": {cause.strerror}') from cause


def execute(path: str, argv: Sequence[str], env: Mapping[str, str]) -> NoReturn:
    """Replace this process with a program, or exit with runc's message."""
    encoded_env = {_encode(name): _encode(value) for name, value in env.items()}
    try:
        os.execve(_encode(path), [_encode(argument) for argument in argv], encoded_env)
    except OSError as error:
        cause = str(error.strerror).lower()
        os.write(sys.stderr.fileno(), _encode(f"exec {path}: {cause}\n"))
        os._exit(exit_codes.EXEC_FAILED)


def _require_executable(path: str) -> None:
    if not stat.S_ISREG(os.stat(_encode(path)).st_mode):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))
    try:
        checked(libc.faccessat(AT_FDCWD, _encode(path), os.X_OK, AT_EACCESS))
    except OSError as error:
        # These errors mean that a seccomp profile blocks `faccessat`. Assume that the file is
        # executable; `execute` fails later if it is not.
        if error.errno in (errno.EPERM, errno.ENOSYS):
            return
        if os.statvfs(_encode(path)).f_flag & os.ST_NOEXEC:
            # The command `pybernetes why` looks for this wording.
            cause = f"{error.strerror}: its file system is mounted with noexec"
            raise PermissionError(errno.EACCES, cause) from error
        raise


def _encode(text: str) -> bytes:
    """Encode as UTF-8, whatever the locale of the user's shell."""
    return text.encode(errors="surrogateescape")


def _candidates(name: str, env: Mapping[str, str]) -> list[str]:
    """Return the paths at which a program may be, in the order of PATH."""
    if "/" in name:
        return [name]
    directories = env.get("PATH", STANDARD_PATH).split(":")
    return [f"{directory or '.'}/{name}" for directory in directories]

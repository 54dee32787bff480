"""Emulates execve, so that a program gets the container's interpreter and not the host's.

A script's interpreter is run instead of the script, as the kernel would do. A dynamically linked
program is run from a copy that names the container's ELF interpreter (`../program_copies.py`).
Source: execve(2), execveat(2).
"""

import errno
import os
import re
import stat
from functools import partial
from typing import NamedTuple

from pybernetes.linux.mounting import AT_FDCWD

from ..actions import Action, Argument, Rewrite, failure
from ..credentials import ProgramPrivileges
from ..files import RECORDED_CAPABILITY, ResolvedFile
from ..processors import CPU
from ..program_copies import ELF_32_MAGIC, read_elf_interpreter
from ..root import Root
from ..thread import Thread, as_int
from .file_arguments import PATH, FileArgument, HandlerWithRoot, find_file, path_at

HEAD_BYTES = 256
"""How much of a file the kernel reads to learn its format."""
CHAINED_FILES_MAX = 5
"""Limits a chain of scripts that are each other's interpreters, with the binary at its end."""
SHEBANG = re.compile(rb"#![ \t]*(?P<interpreter>[^ \t\n\0]+)[ \t]*(?P<argument>[^\n\0]*)")


class _Binary(NamedTuple):
    """The file that really runs: the program itself, or the interpreter of a script."""

    file: ResolvedFile
    head: bytes
    script_arguments: list[bytes]
    """For a script, the words that replace argv[0]."""


def _execve(where: FileArgument, root: Root, thread: Thread) -> Action:
    """Check a program as the kernel would, and rewrite the call to run its file on the host."""
    path_address, argv_address, environment_address, *_ = thread.arguments[where.path_index :]
    given_path = thread.read_string(path_address)
    if given_path == b"/proc/self/exe":  # this file needs no changes, and may have been deleted
        _prepare_credentials(thread, thread.credentials.program)
        return None
    program_file, _ = find_file(root, thread, where)
    if stat.S_ISLNK(program_file.status.st_mode):  # with AT_SYMLINK_NOFOLLOW
        return -errno.ELOOP
    binary = _find_binary(root, thread, program_file, _script_path(thread, where, given_path))
    if binary.head.startswith(ELF_32_MAGIC):
        raise root.refusals.refuse("a 32-bit program", errno.ENOEXEC)

    binary_file = binary.file
    ownership = binary_file.ownership_for(thread.credentials)
    capability_attribute = binary_file.read_attribute(RECORDED_CAPABILITY)
    privileges = ProgramPrivileges.of_file(ownership, capability_attribute)
    _prepare_credentials(thread, privileges)

    # A program that was named by a descriptor (fexecve) runs by its path, if it still has one,
    # because it may look for other files beside itself.
    if binary_file.is_descriptor and binary_file.status.st_nlink:
        binary_file = root.resolve(root.read_link(binary_file.path, thread), thread)
    host_path = _make_loadable(root, thread, binary_file, binary.head)
    process_name = os.path.basename(given_path or binary_file.path)
    # The kernel names a process after the path that it executes, so this may be a symlink.
    host_path = root.program_copies.ensure_name(host_path, process_name)

    argv: Argument = argv_address
    if binary.script_arguments:
        argv = [*binary.script_arguments, *thread.read_pointers(argv_address)[1:]]
    arguments = {0: host_path, 1: argv, 2: environment_address}
    return Rewrite(arguments, call_number=CPU.numbers["execve"])


def _prepare_credentials(thread: Thread, program: ProgramPrivileges) -> None:
    """Work out the credentials that the thread gets if the exec succeeds. Raises OSError."""
    credentials = thread.credentials.after_exec(program)
    if credentials is None:
        raise failure(errno.EPERM)
    thread.credentials_after_exec = credentials


def _script_path(thread: Thread, where: FileArgument, given_path: bytes) -> bytes:
    """Return the path by which an interpreter could open the file that the call names."""
    if where.directory_index is None or given_path.startswith(b"/"):
        return given_path
    directory = as_int(thread.arguments[where.directory_index])
    if directory == AT_FDCWD:
        return given_path
    return (b"/dev/fd/%d/%s" % (directory, given_path)).rstrip(b"/")


def _find_binary(root: Root, thread: Thread, file: ResolvedFile, script_path: bytes) -> _Binary:
    """Follow `#!` lines to a file that is no script. Raises OSError."""
    script_arguments: list[bytes] = []
    for _ in range(CHAINED_FILES_MAX):
        _require_executable(thread, file)
        with open(file.host_path, "rb") as stream:
            head = stream.read(HEAD_BYTES)
        if not head.startswith(b"#!"):
            return _Binary(file, head, script_arguments)
        shebang = SHEBANG.match(head)
        if shebang is None:
            raise failure(errno.ENOEXEC)
        command = [shebang["interpreter"]]
        if argument := shebang["argument"].rstrip(b" \t"):
            command.append(argument)
        # For `./run` with `#!/bin/sh -e`, this gives `/bin/sh -e ./run`. If the script is itself an
        # interpreter, the arguments collected so far follow.
        script_arguments = [*command, script_path, *script_arguments[1:]]
        script_path = shebang["interpreter"]
        file = root.resolve(script_path, thread)
    raise failure(errno.ELOOP)


def _require_executable(thread: Thread, file: ResolvedFile) -> None:
    file.require_access(thread.credentials, os.X_OK)
    if not (stat.S_ISREG(file.status.st_mode) and os.access(file.host_path, os.X_OK)):
        raise failure(errno.EACCES)


def _make_loadable(root: Root, thread: Thread, program: ResolvedFile, head: bytes) -> bytes:
    """Return the host's path of a binary, or of a copy if its ELF interpreter is elsewhere."""
    with open(program.host_path, "rb") as stream:
        status = os.fstat(stream.fileno())
        interpreter = read_elf_interpreter(stream.fileno(), head, status.st_size)
        if interpreter is None:
            return program.host_path
        interpreter_file = root.resolve(interpreter.path, thread)
        _require_executable(thread, interpreter_file)
        if interpreter_file.host_path == interpreter_file.path and not thread.paths.chroot:
            return program.host_path
        # The version tells whether an earlier copy is still valid. A file that is shared with an
        # image layer never changes, but its ctime does whenever a container starts.
        version = status.st_ino if root.shared_files.is_shared(program) else status.st_ctime_ns
        return root.program_copies.ensure_copy(
            stream.fileno(),
            path=b"/memfd" if program.is_descriptor else program.path,
            interpreter=interpreter._replace(path=interpreter_file.host_path),
            version=version,
        )


HANDLERS: dict[str, HandlerWithRoot] = {
    "execve": partial(_execve, PATH),
    "execveat": partial(_execve, path_at(flags_index=4)),
}

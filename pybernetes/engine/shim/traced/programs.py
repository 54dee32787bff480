"""Handles execve, during which the kernel itself would open an interpreter of the host.

A script's interpreter is run instead of the script, as the kernel would do. A dynamically linked
program is run from a copy that names its ELF interpreter by the host's path.
Source: execve(2), elf(5).
"""

import errno
import os
import re
import stat
import struct
from contextlib import suppress
from functools import partial

from pybernetes.linux.mounting import AT_FDCWD
from pybernetes.linux.ownership_records import PREFIX, Ownership

from .files import File
from .kernel import CPU
from .metadata import CAPABILITY
from .paths import PATH, Handler, Name, at, find
from .root import Root
from .thread import Action, Rewrite, Thread, Value, as_int, failure

HEAD_BYTES = 256
"""What the kernel reads of a script."""
SCRIPTS_MAX = 5
SCRIPT = re.compile(rb"#![ \t]*([^ \t\n\0]+)[ \t]*([^\n\0]*)")
"""The interpreter and its argument."""
ELF_32, ELF_64 = b"\x7fELF\x01", b"\x7fELF\x02"
ELF_HEADER = struct.Struct("<32xQ16xH")
"""The offset and the number of the program headers."""
SEGMENT = struct.Struct("<I4xQ16xQ16x")
"""A program header's type, and the offset and size of its content in the file."""
OFFSET_AT, SIZE_AT, PT_INTERP = 8, 32, 3


def _execute(name: Name, root: Root, thread: Thread) -> Action:
    """Return the execve that starts the program with the container's interpreters."""
    given = first = thread.read_path(thread.arguments[name.path])
    if given == b"/proc/self/exe":  # it needs no changes, and may have been deleted
        thread.after_exec = (
            thread.credentials.after_exec(Ownership(0, 0, 0), b"") or thread.credentials
        )
        return None
    file, _ = find(root, thread, name)
    if stat.S_ISLNK(file.info.st_mode):
        raise failure(errno.ELOOP)
    directory = AT_FDCWD if name.directory is None else as_int(thread.arguments[name.directory])
    if directory != AT_FDCWD and not given.startswith(b"/"):
        given = (b"/dev/fd/%d/%s" % (directory, given)).rstrip(b"/")
    before: list[int | bytes] = []
    for _ in range(SCRIPTS_MAX):
        with open(_executable(file, thread), "rb") as content:
            head = content.read(HEAD_BYTES)
        if not head.startswith(b"#!"):
            break
        if not (line := SCRIPT.match(head)):
            raise failure(errno.ENOEXEC)
        before = [line[1], *filter(None, [line[2].rstrip(b" \t")]), given, *before[1:]]
        file = root.resolve(given := line[1], thread)
    else:
        raise failure(errno.ELOOP)
    if head.startswith(ELF_32):
        raise root.refusal("a 32-bit program", errno.ENOEXEC)
    user, capabilities = thread.credentials, file.attribute(PREFIX + CAPABILITY)
    if not (credentials := user.after_exec(file.seen_by(user), capabilities)):
        raise failure(errno.EPERM)
    thread.after_exec = credentials
    if file.is_descriptor and file.info.st_nlink:  # the program may look for its files beside it
        file = root.resolve(root.read_link(file.path, thread), thread)
    program = _named(root, _with_interpreter(root, thread, file, head), first or file.path)
    argv, env = thread.arguments[name.path + 1 : name.path + 3]
    words: Value = [*before, *thread.read_pointers(argv)[1:]] if before else argv
    return Rewrite({0: program, 1: words, 2: env}, number=CPU.numbers["execve"])


def _named(root: Root, program: bytes, given: bytes) -> bytes:
    """Return a path to the program that ends like the given one, which names the process."""
    if (name := os.path.basename(given)) == os.path.basename(program):
        return program
    os.makedirs(directory := b"%s-%x" % (root.programs, abs(hash(program))), exist_ok=True)
    with suppress(FileExistsError):
        os.symlink(program, directory + b"/" + name)
    return directory + b"/" + name


def _executable(file: File, thread: Thread) -> bytes:
    file.require(thread.credentials, os.X_OK)
    if not (stat.S_ISREG(file.info.st_mode) and os.access(file.host, os.X_OK)):
        raise failure(errno.EACCES)
    return file.host


def _with_interpreter(root: Root, thread: Thread, program: File, head: bytes) -> bytes:
    """Return the host's path of a program, or of its copy if it has an ELF interpreter."""
    host = program.host
    if not head.startswith(ELF_64) or len(head) < ELF_HEADER.size:
        return host
    first, count = ELF_HEADER.unpack_from(head)
    with open(host, "rb") as file:
        original = os.fstat(file.fileno())
        if first + count * SEGMENT.size > original.st_size:
            raise failure(errno.ENOEXEC)
        segments = [*SEGMENT.iter_unpack(os.pread(file.fileno(), count * SEGMENT.size, first))]
        index = next((n for n, each in enumerate(segments) if each[0] == PT_INTERP), None)
        if index is None:
            return host
        _, offset, size = segments[index]
        name = os.pread(file.fileno(), min(size, HEAD_BYTES), min(offset, original.st_size))
        name = name.partition(b"\0")[0]
        resolved = root.resolve(name, thread)
        if (interpreter := _executable(resolved, thread)) == resolved.path and not thread.view.root:
            return host
        path = b"/memfd" if program.is_descriptor else program.path
        copy = b"%s/%d%s" % (root.programs, path.count(b"/"), path)  # a file may become a directory
        # A layer's file never changes, but its ctime does whenever a container starts.
        stamp = original.st_ino if root.is_shared(program) else original.st_ctime_ns
        if not (os.path.exists(copy) and os.stat(copy).st_mtime_ns == stamp):
            _copy(file.fileno(), copy, first + index * SEGMENT.size, interpreter + b"\0", stamp)
    return copy


def _copy(source: int, target: bytes, header_at: int, interpreter: bytes, stamp: int) -> None:
    """Copy a program and append another interpreter. The stamp becomes its mtime."""
    os.makedirs(os.path.dirname(target), exist_ok=True)
    original, unfinished = os.fstat(source), b"%s.%d" % (target, os.getpid())
    copy = os.open(unfinished, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o755)
    try:
        size = 0
        while copied := os.sendfile(copy, source, size, original.st_size):
            size += copied
        os.write(copy, interpreter)
        os.pwrite(copy, struct.pack("<Q", size), header_at + OFFSET_AT)
        os.pwrite(copy, struct.pack("<Q", len(interpreter)), header_at + SIZE_AT)
        os.utime(copy, ns=(stamp, stamp))
    finally:
        os.close(copy)
    os.rename(unfinished, target)


HANDLERS: dict[str, Handler] = {
    "execve": partial(_execute, PATH),
    "execveat": partial(_execute, at(1, 4)),
}

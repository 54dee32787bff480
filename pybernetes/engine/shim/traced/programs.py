"""Handles execve, during which the kernel itself would open an interpreter of the host.

A script's interpreter is run instead of the script, as the kernel would do. A dynamically linked
program is run from a copy that names its ELF interpreter by the host's path.
Source: execve(2), elf(5).
"""

import errno
import os
import stat
import struct
from contextlib import suppress

from .paths import absolute
from .root import Root
from .thread import Action, Rewrite, Thread, failure

HEAD_BYTES = 256
"""What the kernel reads of a script."""
SCRIPTS_MAX = 5
ELF_64 = b"\x7fELF\x02"
ELF_HEADER = struct.Struct("<32xQ16xH")
"""The offset and the number of the program headers."""
SEGMENT = struct.Struct("<I4xQ16xQ16x")
"""A program header's type, and the offset and size of its content in the file."""
OFFSET_AT, SIZE_AT, PT_INTERP = 8, 32, 3


def execve(root: Root, thread: Thread) -> Action:
    """Return the call that starts the program with the container's interpreters."""
    name = first = thread.read_path(thread.arguments[0])
    before: list[int | bytes] = []
    for _ in range(SCRIPTS_MAX):
        path = root.resolve(absolute(root, thread, name), thread.pid)
        with open(_executable(root, path), "rb") as file:
            head = file.read(HEAD_BYTES)
        if not head.startswith(b"#!"):
            program = _named(root, _with_interpreter(root, thread, path, head), first)
            if not before:
                return Rewrite({0: program})
            rest = thread.read_pointers(thread.arguments[1])[1:]
            return Rewrite({0: program, 1: [*before, *rest]})
        if not (words := head[2:].partition(b"\n")[0].strip(b" \t").replace(b"\t", b" ")):
            raise failure(errno.ENOEXEC)
        interpreter, _, argument = words.partition(b" ")
        before = [interpreter, *filter(None, [argument.lstrip(b" ")]), name, *before[1:]]
        name = interpreter
    raise failure(errno.ELOOP)


def _named(root: Root, program: bytes, given: bytes) -> bytes:
    """Return a path to the program that ends like the given one, which names the process."""
    if (name := os.path.basename(given)) == os.path.basename(program):
        return program
    os.makedirs(directory := b"%s-%x" % (root.programs, abs(hash(program))), exist_ok=True)
    with suppress(FileExistsError):
        os.symlink(program, directory + b"/" + name)
    return directory + b"/" + name


def _executable(root: Root, path: bytes) -> bytes:
    host = root.on_host(path)
    if not (stat.S_ISREG(os.stat(host).st_mode) and os.access(host, os.X_OK)):
        raise failure(errno.EACCES)
    return host


def _with_interpreter(root: Root, thread: Thread, path: bytes, head: bytes) -> bytes:
    """Return the host's path of a program, or of its copy if it has an ELF interpreter."""
    host = root.on_host(path)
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
        resolved = root.resolve(absolute(root, thread, name), thread.pid)
        if (interpreter := _executable(root, resolved)) == resolved:
            return host
        copy = root.programs + path
        # A layer's file never changes, but its ctime does whenever a container starts.
        stamp = original.st_ino if root.shared.has(host, follow=False) else original.st_ctime_ns
        if not (os.path.exists(copy) and os.stat(copy).st_mtime_ns == stamp):
            _copy(file.fileno(), copy, first + index * SEGMENT.size, interpreter + b"\0", stamp)
    return copy


def _copy(source: int, target: bytes, header_at: int, interpreter: bytes, stamp: int) -> None:
    """Copy a program and append another interpreter. The stamp becomes its mtime."""
    os.makedirs(os.path.dirname(target), exist_ok=True)
    original, partial = os.fstat(source), b"%s.%d" % (target, os.getpid())
    copy = os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o755)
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
    os.rename(partial, target)

"""Copies of dynamically linked programs that name their ELF interpreter by its path on the host.

The kernel itself opens the interpreter, such as /lib/ld-musl-x86_64.so.1, so the tracer cannot
translate that path. It starts a patched copy of the program instead. The copies are in the
container's scratch directory on the host:

    programs/DEPTH/PATH    the copy of the container's PATH, which has DEPTH components
    programs-HASH/NAME     a symlink that starts one program under another name

For example, the copy of /bin/app is programs/2/bin/app. If /bin/app later becomes a directory, the
copy of /bin/app/run goes under programs/3, so the old copy is not in its way.

Source: elf(5).
"""

import errno
import os
import struct
from contextlib import suppress
from typing import NamedTuple

from .actions import failure

ELF_32_MAGIC = b"\x7fELF\x01"
ELF_64_MAGIC = b"\x7fELF\x02"
ELF_HEADER = struct.Struct("<32xQ16xH")
"""The fields e_phoff and e_phnum: where the program headers are, and how many."""
PROGRAM_HEADER = struct.Struct("<I4xQ16xQ16x")
"""The fields p_type, p_offset and p_filesz: a segment's type, and where its content is."""
P_OFFSET_POSITION = 8
P_FILESZ_POSITION = 32
HEADER_FIELD = struct.Struct("<Q")
PT_INTERP = 3
INTERPRETER_BYTES_MAX = 256


class ElfInterpreter(NamedTuple):
    path: bytes
    header_offset: int
    """Where the program's file has the program header that points to the path."""


def read_elf_interpreter(program_fd: int, head: bytes, file_size: int) -> ElfInterpreter | None:
    """Return the interpreter that a program names; None if it is static or not 64-bit ELF.

    `head` holds the file's first bytes. Raises OSError.
    """
    if not head.startswith(ELF_64_MAGIC) or len(head) < ELF_HEADER.size:
        return None
    table_offset, header_count = ELF_HEADER.unpack_from(head)
    table_size = header_count * PROGRAM_HEADER.size
    if table_offset + table_size > file_size:
        raise failure(errno.ENOEXEC)
    table = os.pread(program_fd, table_size, table_offset)
    for index, (segment_type, offset, size) in enumerate(PROGRAM_HEADER.iter_unpack(table)):
        if segment_type == PT_INTERP:
            content = os.pread(program_fd, min(size, INTERPRETER_BYTES_MAX), min(offset, file_size))
            return ElfInterpreter(
                path=content.partition(b"\0")[0],
                header_offset=table_offset + index * PROGRAM_HEADER.size,
            )
    return None


class ProgramCopies:
    """The copies of one container, which all its tracers share."""

    def __init__(self, scratch: bytes) -> None:
        self.directory = scratch + b"/programs"

    def original_path(self, copy_path: bytes) -> bytes:
        """Return the container's path of the program that a copy stands for."""
        depth_and_path = copy_path[len(self.directory) + 1 :]
        return b"/" + depth_and_path.split(b"/", 1)[-1]

    def ensure_copy(
        self, program_fd: int, *, path: bytes, interpreter: ElfInterpreter, version: int
    ) -> bytes:
        """Copy a program unless a current copy exists; return the copy's path on the host.

        `path` is the program's path in the container. The copy names `interpreter.path` as its
        interpreter.

        `version` must change whenever the program does. The copy stores it as its mtime.
        """
        copy_path = b"%s/%d%s" % (self.directory, path.count(b"/"), path)
        if os.path.exists(copy_path) and os.stat(copy_path).st_mtime_ns == version:
            return copy_path
        os.makedirs(os.path.dirname(copy_path), exist_ok=True)
        # Other tracers must never see half a copy, so it is written under a temporary name.
        partial_path = b"%s.%d" % (copy_path, os.getpid())
        copy_fd = os.open(partial_path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o755)
        try:
            _write_patched_program(program_fd, copy_fd, interpreter)
            os.utime(copy_fd, ns=(version, version))
        finally:
            os.close(copy_fd)
        os.rename(partial_path, copy_path)
        return copy_path

    def ensure_name(self, host_path: bytes, name: bytes) -> bytes:
        """Return a path to a program that ends in `name`, which becomes the process's name."""
        if name == os.path.basename(host_path):
            return host_path
        directory = b"%s-%x" % (self.directory, abs(hash(host_path)))
        os.makedirs(directory, exist_ok=True)
        link = directory + b"/" + name
        with suppress(FileExistsError):
            os.symlink(host_path, link)
        return link


def _write_patched_program(program_fd: int, copy_fd: int, interpreter: ElfInterpreter) -> None:
    """Copy a program, append the interpreter's path, and point the program header there."""
    program_size = os.fstat(program_fd).st_size
    copied_bytes = 0
    while sent_bytes := os.sendfile(copy_fd, program_fd, copied_bytes, program_size):
        copied_bytes += sent_bytes
    segment = interpreter.path + b"\0"
    os.write(copy_fd, segment)
    header_offset = interpreter.header_offset
    os.pwrite(copy_fd, HEADER_FIELD.pack(copied_bytes), header_offset + P_OFFSET_POSITION)
    os.pwrite(copy_fd, HEADER_FIELD.pack(len(segment)), header_offset + P_FILESZ_POSITION)

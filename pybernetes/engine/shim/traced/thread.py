"""A traced thread: what the tracer remembers about it, its registers and its memory.

When a thread stops at a system call, the tracer uses `Thread` to read the call, and to change, skip
or repeat it.
"""

import ctypes
import errno
import os
from collections.abc import Callable, Mapping
from functools import lru_cache
from io import FileIO
from operator import itemgetter
from typing import NamedTuple

from pybernetes.linux.mounting import AT_FDCWD

from . import ptrace
from .actions import Action, OnReturn, failure
from .credentials import Credentials
from .processors import CPU, MACHINE, WORD_BYTES
from .states import TRANSITIONS, Event, State

PAGE_BYTES = 4096
PATH_BYTES_MAX = 4096
USUAL_PATH_BYTES = 256
OPEN_MEMORY_FILES_MAX = 32
UINT_MASK = 0xFFFFFFFF
INT_SIGN_BIT = 0x80000000
NO_CALL = -1
"""The call number that makes the kernel skip a call."""

# The register sets of ptrace: the general registers, and the call number on aarch64.
NT_PRSTATUS = 1
NT_ARM_SYSTEM_CALL = 0x404


class _IoVector(ctypes.Structure):
    """A struct iovec."""

    _fields_ = (("address", ctypes.c_size_t), ("size", ctypes.c_size_t))


# All threads share these buffers, because creating one costs more than the request that fills it.
_registers = (ctypes.c_long * CPU.register_count)()
_register_bytes = memoryview(_registers).cast("B")
_registers_vector = _IoVector(ctypes.addressof(_registers))
_registers_vector_address = ctypes.addressof(_registers_vector)
_call_number = ctypes.c_int()
_call_number_vector = _IoVector(ctypes.addressof(_call_number))
_select_arguments = itemgetter(*CPU.argument_registers)


def as_int(argument: int) -> int:
    """Return an argument of C's type `int`. The upper half of its register is undefined."""
    # Keep the low 32 bits, and read them as a signed number: 0xFFFFFFFF becomes -1.
    return ((argument + INT_SIGN_BIT) & UINT_MASK) - INT_SIGN_BIT


def as_unsigned(argument: int) -> int:
    """Return an argument of C's type `unsigned int`, such as a UID."""
    return argument & UINT_MASK


class ArgumentBuffer(NamedTuple):
    """Memory that the tracer has mapped into a thread, to which changed arguments point."""

    address: int
    size: int


NO_BUFFER = ArgumentBuffer(address=0, size=0)


class PathContext:
    """What only the tracer knows about a process's paths. The process's threads share it."""

    def __init__(self, parent: PathContext | None) -> None:
        self.chroot: bytes = parent.chroot if parent else b""
        """The process's root directory, as a path of the container."""
        self.opened_through: dict[int, bytes] = dict(parent.opened_through) if parent else {}
        """For a descriptor, the container's mount point through which its file was opened.

        The key AT_FDCWD stands for the working directory. The newest entry is last. When a volume
        is mounted twice, a file's path on the host does not tell which mount was used.
        """

    def strip_chroot(self, path: bytes) -> bytes:
        """Return the process's name for a path of the container."""
        if (path + b"/").startswith(self.chroot + b"/"):
            return path.removeprefix(self.chroot) or b"/"
        return path


class Thread:
    """One thread while it runs one program. After an exec, the tracer creates a new `Thread`.

    The constructor adds the thread to `all_threads`, which it shares with its parent.
    """

    def __init__(self, tid: int, parent: Thread | None = None) -> None:
        self.tid = tid
        self.pid = tid
        self.all_threads: dict[int, Thread] = parent.all_threads if parent else {}
        """The threads of this tracer, by TID."""
        self.all_threads[tid] = self
        self.credentials: Credentials = parent.credentials if parent else Credentials()
        self.credentials_after_exec = self.credentials
        """The credentials that take effect if the current execve succeeds."""
        self.paths: PathContext = PathContext(parent.paths if parent else None)
        self.buffer = NO_BUFFER
        self.spare_buffers: list[ArgumentBuffer] = []
        """The buffers of exited threads. All threads of an address space share this list."""

        # The rest describes the current system call.
        self.state = State.RUNNING
        self.arguments: tuple[int, ...] = ()
        """The six arguments as the program gave them."""
        self.on_return: OnReturn | None = None
        """A callback for when the call returns, if the call's `Handler` has asked for one."""
        self.repetitions = 0
        """How often the handler has asked to handle the call again."""
        self.lent_descriptor: int | None = None
        """A descriptor of the tracer that the changed call names, by its link in /proc."""
        self._original_registers = b""

    def proc_link(self, descriptor: int) -> bytes:
        """Return the link in /proc to the file of a descriptor, or of AT_FDCWD."""
        if descriptor == AT_FDCWD:
            return b"/proc/%d/cwd" % self.tid
        return b"/proc/%d/fd/%d" % (self.tid, descriptor)

    def advance(self, event: Event) -> None:
        """Move to the state that follows an event."""
        self.state = TRANSITIONS[self.state][event]

    def lend_descriptor(self, descriptor: int) -> bytes:
        """Return a path to a descriptor of the tracer, which is closed when the call ends."""
        self.lent_descriptor = descriptor
        return b"/proc/%d/fd/%d" % (os.getpid(), descriptor)

    def keep_lent_descriptor(self) -> int:
        """Return the lent descriptor, which now stays open until the caller closes it."""
        descriptor = self.lent_descriptor
        assert descriptor is not None
        self.lent_descriptor = None
        return descriptor

    def close_lent_descriptor(self) -> None:
        if self.lent_descriptor is not None:
            os.close(self.lent_descriptor)
            self.lent_descriptor = None

    def load_call(self) -> int:
        """Read the arguments of the call at which the thread has stopped; return its number."""
        self._transfer_registers(ptrace.GETREGSET)
        self._original_registers = bytes(_register_bytes)
        self.arguments = _select_arguments(_registers)
        return int(_registers[CPU.number_register])

    def read_result(self) -> int:
        """Return the result of the call from which the thread is returning."""
        self._transfer_registers(ptrace.GETREGSET)
        return int(_registers[CPU.result_register])

    def change_call(self, arguments: Mapping[int, int], call_number: int | None) -> None:
        """Replace arguments by their index, and optionally the call itself."""
        _register_bytes[:] = self._original_registers
        for index, value in arguments.items():
            _registers[CPU.argument_registers[index]] = value
        if call_number is not None:
            self._set_call_number(call_number)
        self._transfer_registers(ptrace.SETREGSET)

    def skip_call(self, result: int) -> None:
        """Give the program a result without making the call."""
        _register_bytes[:] = self._original_registers
        _registers[CPU.result_register] = result
        self._set_call_number(NO_CALL)
        self._transfer_registers(ptrace.SETREGSET)

    def finish_call(self, result: int) -> None:
        """At the return of a changed call, restore the registers and give the program a result."""
        _register_bytes[:] = self._original_registers
        _registers[CPU.result_register] = result
        self._transfer_registers(ptrace.SETREGSET)

    def repeat_call(self) -> None:
        """At the return of a changed call, rewind the thread to just before its original call."""
        _register_bytes[:] = self._original_registers
        _registers[CPU.program_counter] -= CPU.call_instruction_bytes
        if MACHINE == "x86_64":  # the instruction takes its number from the result's register
            _registers[CPU.result_register] = _registers[CPU.number_register]
        self._transfer_registers(ptrace.SETREGSET)

    def _set_call_number(self, number: int) -> None:
        if MACHINE == "aarch64":  # the kernel has already copied the number out of its register
            _call_number.value = number
            _call_number_vector.size = ctypes.sizeof(_call_number)
            vector_address = ctypes.addressof(_call_number_vector)
            ptrace.request(ptrace.SETREGSET, self.tid, NT_ARM_SYSTEM_CALL, vector_address)
        else:
            _registers[CPU.number_register] = number

    def _transfer_registers(self, operation: int) -> None:
        """Copy the thread's registers into `_registers` (GETREGSET), or back (SETREGSET)."""
        _registers_vector.size = len(_register_bytes)  # each time, because gVisor overwrites it
        ptrace.request(operation, self.tid, NT_PRSTATUS, _registers_vector_address)

    def read(self, address: int, size: int) -> bytes:
        """Read the thread's memory. Raises OSError."""
        if not size:
            return b""
        try:
            data = os.pread(_open_memory(self).fileno(), size, address)
        except OSError as error:
            raise failure(errno.EFAULT) from error
        if len(data) < size:
            raise failure(errno.EFAULT)
        return data

    def write(self, address: int, data: bytes) -> None:
        """Write to the thread's memory. Raises OSError."""
        try:
            os.pwrite(_open_memory(self).fileno(), data, address)
        except OSError:  # in gVisor that file is read-only
            self._write_word_by_word(address, data)

    def _write_word_by_word(self, address: int, data: bytes) -> None:
        """Write with ptrace, which takes whole words, so pad `data` with the memory around it."""
        bytes_before = address % WORD_BYTES
        bytes_after = -(address + len(data)) % WORD_BYTES
        aligned_address = address - bytes_before
        words = bytearray(self.read(aligned_address, bytes_before + len(data) + bytes_after))
        words[bytes_before : bytes_before + len(data)] = data
        for index, word in enumerate(memoryview(words).cast("Q")):
            ptrace.request(ptrace.POKEDATA, self.tid, aligned_address + index * WORD_BYTES, word)

    def read_string(self, address: int) -> bytes:
        """Read a null-terminated path or name. Raises OSError."""
        # No read crosses the end of a page, because the next page may not be mapped.
        data = self.read(address, min(USUAL_PATH_BYTES, PAGE_BYTES - address % PAGE_BYTES))
        while (end := data.find(b"\0", 0, PATH_BYTES_MAX)) < 0:
            if len(data) >= PATH_BYTES_MAX:
                raise failure(errno.ENAMETOOLONG)
            next_address = address + len(data)
            data += self.read(next_address, PAGE_BYTES - next_address % PAGE_BYTES)
        return data[:end]

    def read_pointers(self, address: int) -> list[int]:
        """Read an array that ends with a null pointer, such as argv. Raises OSError."""
        if not address:
            return []
        pointers: list[int] = []
        while 0 not in pointers:
            words_left_in_page = (PAGE_BYTES - address % PAGE_BYTES) // WORD_BYTES
            size = max(1, words_left_in_page) * WORD_BYTES
            pointers += memoryview(self.read(address, size)).cast("q")
            address += size
        return pointers[: pointers.index(0)]


Handler = Callable[[Thread], Action]
"""Decides about the call at which a thread has stopped."""


@lru_cache(maxsize=OPEN_MEMORY_FILES_MAX)
def _open_memory(thread: Thread) -> FileIO:
    """Open a thread's memory as a file, since gVisor lacks process_vm_readv."""
    path = f"/proc/{thread.tid}/mem"
    try:
        return FileIO(path, "r+")
    except PermissionError:
        return FileIO(path)

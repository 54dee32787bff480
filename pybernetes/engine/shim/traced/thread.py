"""A traced thread that is stopped at a system call: its registers and its memory."""

import ctypes
import errno
import os
import struct
from collections.abc import Callable, Mapping
from functools import lru_cache
from io import FileIO
from operator import itemgetter
from typing import NamedTuple

from pybernetes.linux.libc import libc
from pybernetes.linux.mounting import AT_FDCWD

from .credentials import Credentials
from .kernel import CPU, MACHINE
from .states import TRANSITIONS, Event, State

POKEDATA, GETREGSET, SETREGSET = 5, 0x4204, 0x4205
GENERAL_REGISTERS, ARM_SYSTEM_CALL = 1, 0x404
PAGE_BYTES = PATH_BYTES_MAX = 4096
WORD_BYTES, USUAL_PATH_BYTES = 8, 256
NO_CALL = -1

Value = int | bytes | list[int | bytes]
"""A new argument: a number, a pointer to these bytes, or a pointer to an array of such values."""
After = Callable[[int], int | None]
"""Takes a call's result and returns the one to report, or None to handle the call again."""


class Rewrite(NamedTuple):
    """Make the call with other arguments."""

    arguments: Mapping[int, Value]
    after: After | None = None
    number: int | None = None
    """That of another call."""


Action = int | Rewrite | None
"""What a handler decides: the result without a call, a changed call, or the call as it is."""

libc.ptrace.argtypes = (ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p)
_Vector = ctypes.c_size_t * 2
_registers, _number = (ctypes.c_long * CPU.register_count)(), ctypes.c_int()
_REGISTERS, _NUMBER = (
    _Vector(ctypes.addressof(x), ctypes.sizeof(x)) for x in (_registers, _number)
)
"""The buffers of all requests for registers: creating them would cost more than the request."""
_register_bytes = memoryview(_registers).cast("B")
_arguments_in = itemgetter(*CPU.arguments)


def ptrace(request: int, tid: int, address: int = 0, data: object = 0) -> None:
    """Make a ptrace request. Raises OSError, such as ProcessLookupError for a killed thread."""
    if libc.ptrace(request, tid, address, data) < 0:
        raise failure(ctypes.get_errno())


def failure(number: int) -> OSError:
    """Return the error with which a call fails."""
    return OSError(number, os.strerror(number))


def as_int(value: int) -> int:
    """Return an argument of C's type `int`, whose register may have other upper bits."""
    return (value + 0x80000000 & 0xFFFFFFFF) - 0x80000000


@lru_cache(maxsize=32)
def _memory(thread: "Thread") -> FileIO:
    """Open a thread's memory, since gVisor lacks process_vm_readv."""
    try:
        return FileIO(f"/proc/{thread.tid}/mem", "r+")
    except PermissionError:
        return FileIO(f"/proc/{thread.tid}/mem")


class View:
    """What the threads of a process know about their paths, and the kernel does not."""

    def __init__(self, parent: "View | None") -> None:
        self.root: bytes = parent.root if parent else b""
        """The directory of its chroot."""
        self.mounts: dict[int, bytes] = {**parent.mounts} if parent else {}
        """The mount point through which it has opened a descriptor, or AT_FDCWD."""

    def shown(self, path: bytes) -> bytes:
        """Return its name for a path of the container."""
        return (
            (path.removeprefix(self.root) or b"/")
            if (path + b"/").startswith(self.root + b"/")
            else path
        )


class Thread:
    """The tracer's state of one thread."""

    def __init__(self, tid: int, parent: "Thread | None" = None) -> None:
        self.tid = self.pid = tid
        self.credentials: Credentials = parent.credentials if parent else Credentials()
        self.after_exec = self.credentials
        """Those of the program that it is about to start."""
        self.view: View = View(parent.view if parent else None)
        self.all: dict[int, Thread] = parent.all if parent else {}
        """The tracer's threads, to which a new one adds itself."""
        self.all[tid] = self
        self.scratch = (0, 0)
        """The address and size of the thread's memory for changed arguments."""
        self.unused_scratch: list[tuple[int, int]] = []
        """That of exited threads; all threads with the same memory share this list."""
        self.state = State.RUNNING
        self.after: After | None = None
        """That of the changed call, unless it is RUNNING."""
        self.attempt = 0
        """How often the handler has asked to handle this call again."""
        self.held: int | None = None
        """A descriptor that the call needs."""
        self._saved = b""
        """The registers with which it made the call."""
        self.arguments: tuple[int, ...] = ()

    def link(self, descriptor: int) -> bytes:
        """Return the link in /proc to the file of a descriptor, or of AT_FDCWD."""
        if descriptor == AT_FDCWD:
            return b"/proc/%d/cwd" % self.tid
        return b"/proc/%d/fd/%d" % (self.tid, descriptor)

    def advance(self, event: Event) -> None:
        """Change its state."""
        self.state = TRANSITIONS[self.state][event]

    def release(self) -> None:
        """Close the descriptor that a call needed."""
        if self.held is not None:
            os.close(self.held)
            self.held = None

    def load_call(self) -> int:
        """Read the call at which the thread is stopped, and return its number."""
        self._transfer(GETREGSET)
        self._saved, self.arguments = bytes(_register_bytes), _arguments_in(_registers)
        return int(_registers[CPU.number])

    def result(self) -> int:
        """Return the result of the call from which the thread is returning."""
        self._transfer(GETREGSET)
        return int(_registers[CPU.result])

    def change_call(self, arguments: Mapping[int, int], number: int | None = None) -> None:
        """Change arguments, or the whole call."""
        _register_bytes[:] = self._saved
        for index, value in arguments.items():
            _registers[CPU.arguments[index]] = value
        self._set_registers(number)

    def skip_call(self, result: int) -> None:
        """Return a result without making the call."""
        _register_bytes[:] = self._saved
        _registers[CPU.result] = result
        self._set_registers(NO_CALL)

    def finish_call(self, result: int | None) -> None:
        """Restore the registers and return a result; with None, go back to before the call."""
        _register_bytes[:] = self._saved
        if result is not None:
            _registers[CPU.result] = result
        else:
            _registers[CPU.program_counter] -= CPU.call_bytes
            if MACHINE == "x86_64":  # the instruction takes its number from the result's register
                _registers[CPU.result] = _registers[CPU.number]
        self._set_registers(None)

    def _set_registers(self, number: int | None) -> None:
        if number is not None and MACHINE == "aarch64":
            _number.value, _NUMBER[1] = number, ctypes.sizeof(_number)
            ptrace(SETREGSET, self.tid, ARM_SYSTEM_CALL, _NUMBER)
        elif number is not None:
            _registers[CPU.number] = number
        self._transfer(SETREGSET)

    def _transfer(self, request: int) -> None:
        _REGISTERS[1] = len(_register_bytes)  # gVisor overwrites it
        ptrace(request, self.tid, GENERAL_REGISTERS, _REGISTERS)

    def read(self, address: int, size: int) -> bytes:
        """Read its memory. Raises OSError."""
        try:
            data = os.pread(_memory(self).fileno(), size, address) if size else b""
        except OSError as error:
            raise failure(errno.EFAULT) from error
        if len(data) < size:
            raise failure(errno.EFAULT)
        return data

    def write(self, address: int, data: bytes) -> None:
        """Write to its memory. Raises OSError."""
        try:
            os.pwrite(_memory(self).fileno(), data, address)
        except OSError:  # in gVisor that file is read-only
            start, end = address - address % WORD_BYTES, address + len(data)
            words = bytearray(self.read(start, end + -end % WORD_BYTES - start))
            words[address - start : end - start] = data
            for index, word in enumerate(memoryview(words).cast("Q")):
                ptrace(POKEDATA, self.tid, start + index * WORD_BYTES, word)

    def read_path(self, address: int) -> bytes:
        """Read a path, but no page beyond its end. Raises OSError."""
        data = self.read(address, min(USUAL_PATH_BYTES, PAGE_BYTES - address % PAGE_BYTES))
        while (end := data.find(b"\0", 0, PATH_BYTES_MAX)) < 0:
            if len(data) >= PATH_BYTES_MAX:
                raise failure(errno.ENAMETOOLONG)
            data += self.read(after := address + len(data), PAGE_BYTES - after % PAGE_BYTES)
        return data[:end]

    def read_pointers(self, address: int) -> list[int]:
        """Read an array that ends with a null pointer. Raises OSError."""
        pointers: list[int] = []
        while address and 0 not in pointers:
            size = max(WORD_BYTES, (PAGE_BYTES - address % PAGE_BYTES) // WORD_BYTES * WORD_BYTES)
            pointers += memoryview(self.read(address, size)).cast("q")
            address += size
        return pointers[: pointers.index(0)] if pointers else []


def lay_out(arguments: Mapping[int, Value], address: int) -> tuple[dict[int, int], bytes]:
    """Return the arguments as numbers, and the memory at `address` to which they point."""
    memory = bytearray()

    def place(value: Value) -> int:
        if isinstance(value, int):
            return value
        if isinstance(value, list):
            value = struct.pack(f"{len(value) + 1}q", *map(place, value), 0)
        start = len(memory)
        memory.extend(value + bytes(WORD_BYTES - len(value) % WORD_BYTES))
        return address + start

    return {index: place(value) for index, value in arguments.items()}, bytes(memory)

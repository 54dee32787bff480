"""A traced thread that is stopped at a system call: its registers and its memory."""

import ctypes
import errno
import os
import struct
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from pybernetes.linux.libc import libc

from .kernel import CPU, MACHINE
from .states import TRANSITIONS, Event, State

POKEDATA, GETREGSET, SETREGSET = 5, 0x4204, 0x4205
GENERAL_REGISTERS, ARM_SYSTEM_CALL = 1, 0x404
PAGE_BYTES = PATH_BYTES_MAX = 4096
WORD_BYTES = 8
NO_CALL = -1

Value = int | bytes | list[int | bytes]
"""A new argument: a number, a pointer to these bytes, or a pointer to an array of such values."""
Ids = tuple[int, int, int]
"""The real, effective and saved ID."""
After = Callable[[int], int | None]
"""Takes a call's result and returns the one to report, or None to handle the call again."""


class Rewrite(NamedTuple):
    """Make the call with other arguments."""

    arguments: Mapping[int, Value]
    after: After | None = None


Action = int | Rewrite | None
"""What a handler decides: the result without a call, a changed call, or the call as it is."""

libc.ptrace.argtypes = (ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p)


def ptrace(request: int, tid: int, address: int = 0, data: object = 0) -> None:
    """Make a ptrace request. Raises OSError, such as ProcessLookupError for a killed thread."""
    if libc.ptrace(request, tid, address, data) < 0:
        raise failure(ctypes.get_errno())


def failure(number: int) -> OSError:
    """Return the error with which a call fails."""
    return OSError(number, os.strerror(number))


def as_int(value: int) -> int:
    """Return an argument of C's type `int`, whose register may have other upper bits."""
    return ctypes.c_int(value).value


class Thread:
    """The tracer's state of one thread."""

    def __init__(self, tid: int, parent: "Thread | None" = None) -> None:
        self.tid = self.pid = tid
        self.uids: Ids = parent.uids if parent else (0, 0, 0)
        self.gids: Ids = parent.gids if parent else (0, 0, 0)
        self.groups: bytes = parent.groups if parent else b""
        self.keeps_capabilities = False
        """Whether it may still change its IDs after it has left root's, as `setpriv` does."""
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
        self.registers: list[int] = []
        """The registers with which it made the call."""
        self.arguments: list[int] = []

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
        self.registers = self._get_registers()
        self.arguments = [self.registers[each] for each in CPU.arguments]
        return self.registers[CPU.number]

    def result(self) -> int:
        """Return the result of the call from which the thread is returning."""
        return self._get_registers()[CPU.result]

    def change_call(self, arguments: Mapping[int, int], number: int | None = None) -> None:
        """Change arguments, or the whole call."""
        changes = {CPU.arguments[index]: value for index, value in arguments.items()}
        self._set_registers(changes, number)

    def skip_call(self, result: int) -> None:
        """Return a result without making the call."""
        self._set_registers({CPU.result: result}, NO_CALL)

    def finish_call(self, result: int | None) -> None:
        """Restore the registers and return a result; with None, go back to before the call."""
        if result is not None:
            self._set_registers({CPU.result: result})
            return
        changes = {CPU.program_counter: self.registers[CPU.program_counter] - CPU.call_bytes}
        if MACHINE == "x86_64":  # the instruction takes its number from the result's register
            changes[CPU.result] = self.registers[CPU.number]
        self._set_registers(changes)

    def _get_registers(self) -> list[int]:
        registers = (ctypes.c_long * CPU.register_count)()
        self._transfer(GETREGSET, GENERAL_REGISTERS, registers)
        return registers[:]

    def _set_registers(self, changes: Mapping[int, int], number: int | None = None) -> None:
        registers = (ctypes.c_long * CPU.register_count)(*self.registers)
        for index, value in changes.items():
            registers[index] = value
        if number is not None and MACHINE == "aarch64":
            self._transfer(SETREGSET, ARM_SYSTEM_CALL, (ctypes.c_int * 1)(number))
        elif number is not None:
            registers[CPU.number] = number
        self._transfer(SETREGSET, GENERAL_REGISTERS, registers)

    def _transfer(self, request: int, kind: int, values: "ctypes.Array[Any]") -> None:
        vector = struct.pack("PN", ctypes.addressof(values), ctypes.sizeof(values))
        ptrace(request, self.tid, kind, ctypes.create_string_buffer(vector))

    def read(self, address: int, size: int) -> bytes:
        """Read its memory. Raises OSError."""
        memory = os.open(f"/proc/{self.tid}/mem", os.O_RDONLY)  # gVisor lacks process_vm_readv
        try:
            return os.pread(memory, size, address)
        except OSError as error:
            raise failure(errno.EFAULT) from error
        finally:
            os.close(memory)

    def write(self, address: int, data: bytes) -> None:
        """Write to its memory. Raises OSError."""
        try:
            with open(f"/proc/{self.tid}/mem", "r+b", buffering=0) as memory:
                os.pwrite(memory.fileno(), data, address)
        except OSError:  # in gVisor that file is read-only
            start, end = address - address % WORD_BYTES, address + len(data)
            words = bytearray(self.read(start, end + -end % WORD_BYTES - start))
            words[address - start : end - start] = data
            for index, word in enumerate(memoryview(words).cast("Q")):
                ptrace(POKEDATA, self.tid, start + index * WORD_BYTES, word)

    def read_path(self, address: int) -> bytes:
        """Read a path, but no page beyond its end. Raises OSError."""
        data = self.read(address, PAGE_BYTES - address % PAGE_BYTES)
        if b"\0" not in data:
            data += self.read(address + len(data), PAGE_BYTES)
        if (end := data.find(b"\0", 0, PATH_BYTES_MAX)) < 0:
            raise failure(errno.ENAMETOOLONG)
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

"""The fork server, whose forks start quickly and share their memory.

It forks once for each request (see `protocol.py`). Its standard input is called the *control
socket*. The server exits with its client; its forks do not.
"""

import ctypes
import gc
import marshal
import os
import signal
import socket
import sys
from contextlib import suppress
from typing import Any

from pybernetes.linux import prctl
from pybernetes.linux.libc import libc

from ..spec import describe
from . import protocol, shared_namespaces
from .descriptors import STANDARD_STREAMS, receive
from .enter import enter
from .namespace_probe import probe
from .protocol import LENGTH, OK
from .run import run
from .setup import inherited


def serve() -> None:
    """Fork a child for each request, until the client closes the control socket."""
    control = socket.socket(fileno=os.dup(sys.stdin.fileno()))
    os.chdir("/")
    inherited.forget_shell()
    prctl.set_name(protocol.PROCESS_NAME)
    # What all forks need is computed here, because a fork copies each page that it touches.
    argv_memory = _find_argv_memory()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel then reaps the children
    # A collection in a fork would write to the shared pages, and thereby copy them.
    gc.disable()
    gc.collect()
    gc.freeze()
    signal.signal(signal.SIGINT, signal.SIG_DFL)  # a KeyboardInterrupt would print a traceback
    while True:
        data, descriptors = receive(control, size=1, descriptors_max=1)
        if not data:
            return
        with socket.socket(fileno=descriptors[0]) as client:
            if os.fork() == 0:
                control.close()
                _handle(client, argv_memory)
                os._exit(0)


def _handle(client: socket.socket, argv_memory: memoryview) -> None:
    """In a fork, serve one request."""
    _detach_from_server()
    try:
        request, descriptors = read_request(client)
    except EOFError:  # the client has exited or cancelled the request
        return
    _overwrite_argv(argv_memory, request["verb"], request["directory"])
    try:
        _perform(request, descriptors, client)
    except Exception as error:  # only the client can report it, even if it is a bug
        with suppress(OSError):  # the client has disconnected
            client.sendall(describe(error).encode())


def _perform(request: dict[str, Any], descriptors: list[int], client: socket.socket) -> None:
    directory = request["directory"]
    match request["verb"]:
        case protocol.RUN:
            run(directory, request["boot"], client)
        case protocol.ENTER:
            stdin, stdout, stderr = descriptors
            enter(directory, request["argv"], (stdin, stdout, stderr), client, tty=request["tty"])
        case protocol.PAUSE:
            shared_namespaces.hold_pid_namespace(client)
        case protocol.USERS:
            shared_namespaces.create_user_namespace(directory, first_user=request["first"])
            client.sendall(OK.encode())
        case protocol.PROBE:
            client.sendall(b"%d" % probe(is_root=request["is_root"]))
        case protocol.TRACE:
            from .traced import tracer  # few hosts need it

            if tracer.is_allowed():
                client.sendall(OK.encode())
        case protocol.MEASURE:
            from .memory import watcher  # few hosts need it

            watcher.serve(request["socket"], client)
        case protocol.ASSEMBLE:
            from .traced import layers

            layers.assemble(request["layers"], f"{directory}/scratch")
            client.sendall(OK.encode())


def _detach_from_server() -> None:
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    os.setsid()
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in STANDARD_STREAMS:
        os.dup2(null, descriptor)
    os.close(null)


def read_request(client: socket.socket) -> tuple[dict[str, Any], list[int]]:
    """Read a request and the descriptors sent with it. Raises EOFError if it is truncated."""
    head, descriptors = receive(client, LENGTH.size, descriptors_max=len(STANDARD_STREAMS))
    head += _read_exactly(client, LENGTH.size - len(head))
    (size,) = LENGTH.unpack(head)
    return marshal.loads(_read_exactly(client, size)), descriptors


def _read_exactly(client: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        more = client.recv(size - len(data))
        if not more:
            raise EOFError
        data += more
    return data


def _find_argv_memory() -> memoryview:
    """Return the writable memory of this process's command line, from the argument "serve" on.

    The arguments lie one after another in memory, each followed by a NUL byte.
    """
    address = ctypes.c_size_t.in_dll(libc, "program_invocation_name").value  # of argv[0]
    size = sum(len(os.fsencode(argument)) + 1 for argument in sys.orig_argv)
    command_line = (ctypes.c_char * size).from_address(address)
    offset = command_line.raw.index(f"\0{protocol.SERVE}\0".encode()) + 1
    return memoryview(command_line).cast("B")[offset:]


def _overwrite_argv(argv_memory: memoryview, verb: str, directory: str) -> None:
    """Put a request into the command line, by which the engine later finds this process."""
    capacity = len(argv_memory)
    text = f"{verb}\0{directory}".encode()[: capacity - 1]
    argv_memory[:] = text.ljust(capacity, b"\0")

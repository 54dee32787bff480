"""The fork server for containers and exec commands, which start fast and share memory.

Each request arrives as a socket passed over standard input, carrying length-prefixed JSON; the
response is sent on the same socket. Forked children are independent; the server exits with the
client.
"""

import ctypes
import gc
import json
import os
import signal
import socket
import struct
import sys
from contextlib import suppress
from typing import Any

from pybernetes.linux import prctl
from pybernetes.linux.libc import libc

from ..spec import describe
from . import host
from .descriptors import receive
from .enter import enter
from .probe import probe
from .run import run
from .shared import create_users, pause

LENGTH = struct.Struct(">I")
DESCRIPTORS_MAX = 3


def serve() -> int:
    """Fork a child for each request, until the client closes the control socket."""
    control = socket.socket(fileno=os.dup(0))
    os.chdir("/")
    prctl.set_name("pybernetes-shim")
    if not host.can_isolate():
        os.write(
            2, b"namespaces are not allowed here: containers can read all files of this user\n"
        )
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel then reaps the children
    gc.disable()
    gc.collect()
    gc.freeze()
    while True:
        data, descriptors = receive(control, 1, 1)
        if not data:
            return 0
        if os.fork() == 0:
            control.close()
            os._exit(handle(socket.socket(fileno=descriptors[0])))
        os.close(descriptors[0])


def handle(client: socket.socket) -> int:
    """Handle the request on one socket; return the exit code."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    os.setsid()
    null = os.open("/dev/null", os.O_RDWR)
    for descriptor in (0, 1, 2):  # inherited from the server and its client
        os.dup2(null, descriptor)
    os.close(null)
    try:
        request, descriptors = read_request(client)
    except EOFError:  # the client has exited or cancelled the request
        return 1
    name_process(request["verb"], request["directory"])
    try:
        match request["verb"]:
            case "run":
                return run(request["directory"], request["boot"], client)
            case "pause":
                return pause(client)
            case "users":
                return create_users(request["directory"], request["first"], client)
            case "probe":
                client.sendall(b"%d" % probe(is_root=request["is_root"]))
                return 0
            case "trace":
                from .traced import tracer  # few hosts need it

                client.sendall(b"ok" if tracer.is_allowed() else b"")
                return 0
            case "assemble":
                from .traced import layers

                layers.assemble(request["layers"], f"{request['directory']}/scratch")
                client.sendall(b"ok")
                return 0
            case "enter":
                return enter(
                    request["directory"], request["argv"], descriptors, client, tty=request["tty"]
                )
    except Exception as error:  # only the client can report it, even if it is a bug
        with suppress(OSError):  # it has disconnected
            client.sendall(describe(error).encode())
    return 1


def read_request(client: socket.socket) -> tuple[dict[str, Any], list[int]]:
    """Read a request and the descriptors sent with it. Raises EOFError if it is truncated."""
    head, descriptors = receive(client, LENGTH.size, DESCRIPTORS_MAX)
    (size,) = LENGTH.unpack(_read_rest(client, head, LENGTH.size))
    return json.loads(_read_rest(client, b"", size)), descriptors


def _read_rest(client: socket.socket, data: bytes, size: int) -> bytes:
    while len(data) < size:
        if not (more := client.recv(size - len(data))):
            raise EOFError
        data += more
    return data


def name_process(verb: str, directory: str) -> None:
    """Write the verb and directory into the command line, so that shims can be found."""
    begin = ctypes.c_size_t.in_dll(libc, "program_invocation_name").value  # argv[0]
    size = sum(len(os.fsencode(each)) + 1 for each in sys.orig_argv)
    offset = ctypes.string_at(begin, size).index(b"\0serve\0") + 1
    capacity = size - offset
    arguments = f"{verb}\0{directory}".encode()[: capacity - 1]
    ctypes.memmove(begin + offset, arguments.ljust(capacity, b"\0"), capacity)

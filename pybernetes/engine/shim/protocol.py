"""The requests that `client.Engine` sends to the fork server.

For each request, the client passes a new socket over the server's standard input. On that socket it
sends a length, with any descriptors, and then so many bytes with a dictionary: a verb, a directory,
and the verb's own fields. The response is text, up to the end of the socket. The dictionary is in
the format of `marshal`, because parsing JSON would cost each shim a tenth more memory.

Each process shows its verb and directory in its command line. After an upgrade, a later release
finds running processes by them.
"""

import struct

SERVE = "serve"
"""The verb of the fork server itself."""
RUN = "run"
"""Start a container. The response is OK or an error."""
ENTER = "enter"
"""Run a command in a container. The response is its exit code."""
PAUSE = "pause"
"""Create a PID namespace to share. The response has its PIDs, in JSON."""
USERS = "users"
"""Create a user namespace to share. The response is OK or an error."""
PROBE = "probe"
"""Try to create namespaces. The response is a result of `namespace_probe`."""
TRACE = "trace"
"""Test whether ptrace works here. The response is OK if it does, and otherwise empty."""
ASSEMBLE = "assemble"
"""Create the root of a container that runs under ptrace. The response is OK or an error."""
MEASURE = "measure"
"""Become the memory watcher. The response is OK, and later the error that has ended it, if any."""

PROCESS_NAME = "pybernetes-shim"
"""The short name of the server and its descendants, until they execute a program."""
OK = "ok"
LENGTH = struct.Struct(">I")
"""The length that precedes a request's dictionary."""

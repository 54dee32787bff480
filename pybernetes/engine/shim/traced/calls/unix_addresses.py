"""Translates the addresses of Unix sockets.

A socket's path on the host may be too long for an address. So the kernel gets an *alias*,
/proc/PID/fd/N/NAME, which leads through the tracer's descriptor of the socket's directory.
"""

import errno
import os
import re
from typing import NamedTuple

from ..actions import failure
from ..root import Root
from ..thread import Thread
from . import sockaddr
from .entries import require_creatable

ALIAS = re.compile(rb"(?P<directory_link>/proc/\d+/fd/\d+)/(?P<name>[^/]+)")
UNIX_PATH_BYTES_MAX = 107
BOUND_SOCKETS_MAX = 256
"""Beyond this number, the oldest bound socket is forgotten, and its alias stops working."""


class _BoundSocket(NamedTuple):
    directory_descriptor: int
    """Stays open, because peers reply to the alias."""
    given_path: bytes


class UnixAddresses:
    """Translates socket addresses for one tracer, and remembers the aliases of bound sockets."""

    def __init__(self, root: Root) -> None:
        self._root = root
        self._bound: dict[bytes, _BoundSocket] = {}
        """The latest bound sockets by their alias, oldest first."""

    def prepare_bind(self, thread: Thread, given: bytes) -> bytes:
        """Return the real address for a new socket. Raises OSError."""
        given_path = sockaddr.unix_path(given)
        if not given_path:  # an abstract or unnamed socket has no file
            return given
        file = self._root.resolve(given_path, thread, follow=False)
        if file.exists:
            raise failure(errno.EADDRINUSE)
        require_creatable(self._root, thread, file)
        if file.host_path == given_path:
            return given
        alias = self._open_alias(thread, file.host_path)
        self._bound[alias] = _BoundSocket(thread.keep_lent_descriptor(), given_path)
        if len(self._bound) > BOUND_SOCKETS_MAX:
            oldest_alias = next(iter(self._bound))
            os.close(self._bound.pop(oldest_alias).directory_descriptor)
        return sockaddr.with_unix_path(given, alias)

    def prepare_destination(self, thread: Thread, given: bytes) -> bytes:
        """Return the real address of a peer, which is valid during this call. Raises OSError."""
        given_path = sockaddr.unix_path(given)
        if not given_path or ALIAS.fullmatch(given_path):
            return given
        file = self._root.resolve(given_path, thread)
        if file.host_path == given_path:
            return given
        return sockaddr.with_unix_path(given, self._open_alias(thread, file.host_path))

    def translate_back(self, real: bytes) -> bytes:
        """Return the container's form of an address that the kernel has returned."""
        real_path = sockaddr.unix_path(real)
        if bound := self._bound.get(real_path):
            return sockaddr.with_unix_path(real, bound.given_path)
        # Another tracer may have made the alias. Its link in /proc then reveals the directory.
        alias = ALIAS.fullmatch(real_path)
        if alias is None:
            return real
        try:
            directory = self._root.in_container(os.readlink(alias["directory_link"]))
        except OSError:  # the tracer that made the alias has exited
            return real
        return sockaddr.with_unix_path(real, directory + b"/" + alias["name"])

    def _open_alias(self, thread: Thread, host_path: bytes) -> bytes:
        """Return an alias of a socket's path.

        The directory's descriptor is only lent to the thread: it is closed after the system call,
        unless `keep_lent_descriptor` takes it over.
        """
        directory, name = os.path.split(host_path)
        directory_link = thread.lend_descriptor(os.open(directory, os.O_PATH | os.O_DIRECTORY))
        alias = directory_link + b"/" + name
        if len(alias) > UNIX_PATH_BYTES_MAX:
            operation = "a Unix socket with such a long name"
            raise self._root.refusals.refuse(operation, errno.ENAMETOOLONG)
        return alias

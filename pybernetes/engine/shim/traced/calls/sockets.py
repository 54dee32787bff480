"""Handles the calls that pass socket addresses, or the credentials of a socket's peer.

Calls that return an address translate it back from the real to the given one. This file knows where
each call keeps its address; `ip_addresses.py` and `unix_addresses.py` translate.

Source: bind(2), sendmsg(2), sendmmsg(2), recvmsg(2), unix(7).
"""

import errno
import os
import re
import struct
from functools import partial
from socket import AF_UNIX, SCM_CREDENTIALS, SOL_SOCKET
from typing import NamedTuple

from ....spec import Spec
from ..actions import Action, Rewrite, failure
from ..files import NODE_UID
from ..processors import CPU
from ..root import Root
from ..thread import Handler, Thread, as_int, as_unsigned
from . import sockaddr
from .ip_addresses import IpAddresses
from .unix_addresses import UnixAddresses

ADDRESS_BYTES_MAX = 128
CONTROL_BYTES_MAX = 128 << 10
BATCH_LENGTH_MAX = 1024

LENGTH = struct.Struct("I")
MSGHDR = struct.Struct("qI4x5q")
MSG_NAMELEN_OFFSET = 8
MMSGHDR_BYTES = 64
"""An element of a batch: a struct msghdr, and then the number of transferred bytes."""
CMSGHDR = struct.Struct("Qii")
"""The size, level and type of a control message."""
UCRED = struct.Struct("iII")
"""A PID, a UID and a GID."""
CREDENTIALS_HEADER = CMSGHDR.pack(CMSGHDR.size + UCRED.size, SOL_SOCKET, SCM_CREDENTIALS)
CREDENTIALS_MESSAGE = re.compile(
    re.escape(CREDENTIALS_HEADER) + rb"(?P<ucred>.{%d})" % UCRED.size, re.DOTALL
)
"""Finds an SCM_CREDENTIALS message among the control messages of a struct msghdr."""


class _MessageHeader(NamedTuple):
    """A struct msghdr."""

    address_pointer: int
    address_size: int
    buffers_pointer: int
    buffer_count: int
    control_pointer: int
    control_size: int
    flags: int

    def has_address(self) -> bool:
        return self.address_pointer != 0 and self.address_size != 0


class SocketCalls:
    """The handlers of one tracer."""

    def __init__(self, root: Root, spec: Spec) -> None:
        self._ip_addresses = IpAddresses(spec)
        self._unix_addresses = UnixAddresses(root)

    def handlers(self) -> dict[str, Handler]:
        """Return the handlers by the names of their calls."""
        return {
            "bind": self._bind,
            "connect": self._connect,
            "sendto": self._sendto,
            "sendmsg": partial(self._send_messages, is_batch=False),
            "sendmmsg": partial(self._send_messages, is_batch=True),
            "getsockname": partial(self._receive_address, address_index=1, is_peer=False),
            "getpeername": partial(self._receive_address, address_index=1, is_peer=True),
            "recvfrom": partial(self._receive_address, address_index=4, is_peer=True),
            "recvmsg": partial(self._receive_messages, is_batch=False),
            "recvmmsg": partial(self._receive_messages, is_batch=True),
            "getsockopt": _get_peer_credentials,
        }

    def _bind(self, thread: Thread) -> Action:
        given = _read_address(thread, pointer=thread.arguments[1], size=thread.arguments[2])
        family = sockaddr.family(given)
        if family == AF_UNIX:
            real = self._unix_addresses.prepare_bind(thread, given)
            return _replace_address(given, real, address_index=1)
        if family in sockaddr.IP_FAMILIES:
            return self._ip_addresses.bind(thread, given)
        return None

    def _connect(self, thread: Thread) -> Action:
        given = _read_address(thread, pointer=thread.arguments[1], size=thread.arguments[2])
        is_first_attempt = thread.repetitions == 0
        if is_first_attempt and (source := self._ip_addresses.source_for(given)):
            # Programs learn their own IP from a connected socket. So bind that IP first, and then
            # repeat the call whatever the result: the socket may be bound already.
            return Rewrite(
                {1: source}, on_return=lambda _result: None, call_number=CPU.numbers["bind"]
            )
        return _replace_address(given, self._prepare_destination(thread, given), address_index=1)

    def _sendto(self, thread: Thread) -> Action:
        pointer, size = thread.arguments[4:6]
        if not pointer:
            return None
        given = _read_address(thread, pointer, size)
        return _replace_address(given, self._prepare_destination(thread, given), address_index=4)

    def _send_messages(self, thread: Thread, *, is_batch: bool) -> Action:
        """Handle sendmsg and sendmmsg.

        If a batch needs translating, only its first message is sent. The program then sends the
        rest.
        """
        headers = _read_message_headers(thread, is_batch=is_batch)
        if not any(header.has_address() or header.control_size for header in headers):
            return None
        real_header = self._translate_header(thread, headers[0])
        if not is_batch:
            return Rewrite({1: real_header})

        def report_one_message(result: int) -> int:
            """Store sendmsg's byte count in the batch, and report one sent message."""
            if result < 0:
                return result
            thread.write(thread.arguments[1] + MSGHDR.size, LENGTH.pack(result))
            return 1

        # sendmmsg(fd, messages, count, flags) becomes sendmsg(fd, message, flags).
        flags = thread.arguments[3]
        return Rewrite(
            {1: real_header, 2: flags},
            on_return=report_one_message,
            call_number=CPU.numbers["sendmsg"],
        )

    def _translate_header(self, thread: Thread, header: _MessageHeader) -> list[int | bytes]:
        """Return the fields of a struct msghdr with the real address and the real credentials."""
        control = thread.read(header.control_pointer, min(header.control_size, CONTROL_BYTES_MAX))
        real_control = CREDENTIALS_MESSAGE.sub(_with_real_credentials, control)
        real_address = b""
        if header.has_address():
            given = _read_address(thread, header.address_pointer, header.address_size)
            real_address = self._prepare_destination(thread, given)
        return [
            real_address or 0,  # 0 is a null pointer
            len(real_address),
            header.buffers_pointer,
            header.buffer_count,
            header.control_pointer if real_control == control else real_control,
            header.control_size,
        ]

    def _prepare_destination(self, thread: Thread, given: bytes) -> bytes:
        """Return the real address to connect or send to, in place of the given one."""
        family = sockaddr.family(given)
        if family == AF_UNIX:
            return self._unix_addresses.prepare_destination(thread, given)
        if family in sockaddr.IP_FAMILIES:
            return self._ip_addresses.prepare_destination(thread, given)
        return given

    def _receive_address(self, thread: Thread, *, address_index: int, is_peer: bool) -> Action:
        """Let a call that returns an address run, and then translate the address back."""
        pointer = thread.arguments[address_index]
        size_pointer = thread.arguments[address_index + 1]
        if not (pointer and size_pointer):
            return None
        (capacity,) = LENGTH.unpack(thread.read(size_pointer, LENGTH.size))

        def patch_result(result: int) -> int:
            if result >= 0:
                self._patch_address(thread, pointer, size_pointer, capacity, is_peer=is_peer)
            return result

        return Rewrite({}, on_return=patch_result)

    def _receive_messages(self, thread: Thread, *, is_batch: bool) -> Action:
        """Handle recvmsg and recvmmsg: translate the senders' addresses and credentials back."""
        headers = _read_message_headers(thread, is_batch=is_batch)
        if not any(header.address_pointer or header.control_size for header in headers):
            return None

        def patch_messages(result: int) -> int:
            if result < 0:
                return result
            received_count = result if is_batch else 1
            for index, header in enumerate(headers[:received_count]):
                header_pointer = thread.arguments[1] + index * MMSGHDR_BYTES
                if header.address_pointer:
                    self._patch_address(
                        thread,
                        pointer=header.address_pointer,
                        size_pointer=header_pointer + MSG_NAMELEN_OFFSET,
                        capacity=header.address_size,
                        is_peer=True,
                    )
                if header.control_size:
                    _patch_control_messages(thread, header_pointer)
            return result

        return Rewrite({}, on_return=patch_messages)

    def _patch_address(
        self, thread: Thread, pointer: int, size_pointer: int, capacity: int, *, is_peer: bool
    ) -> None:
        """Replace a real address that the kernel has written to a buffer of `capacity` bytes."""
        (size,) = LENGTH.unpack(thread.read(size_pointer, LENGTH.size))
        real = thread.read(pointer, min(size, capacity))
        family = sockaddr.family(real)
        if family == AF_UNIX:
            address = self._unix_addresses.translate_back(real)
        elif family in sockaddr.IP_FAMILIES and size <= capacity:
            address = self._ip_addresses.translate_back(thread, real, is_peer=is_peer)
        else:
            return
        if address != real:
            thread.write(pointer, address[:capacity])
            thread.write(size_pointer, LENGTH.pack(len(address)))


def _read_address(thread: Thread, pointer: int, size: int) -> bytes:
    size = as_int(size)
    if not 0 <= size <= ADDRESS_BYTES_MAX:
        raise failure(errno.EINVAL)
    return thread.read(pointer, size)


def _replace_address(given: bytes, real: bytes, *, address_index: int) -> Action:
    if real == given:
        return None
    return Rewrite({address_index: real, address_index + 1: len(real)})


def _read_message_headers(thread: Thread, *, is_batch: bool) -> list[_MessageHeader]:
    pointer = thread.arguments[1]
    if not is_batch:
        return [_read_message_header(thread, pointer)]
    count = min(as_unsigned(thread.arguments[2]), BATCH_LENGTH_MAX)
    batch = thread.read(pointer, count * MMSGHDR_BYTES)
    offsets = range(0, len(batch), MMSGHDR_BYTES)
    return [_MessageHeader(*MSGHDR.unpack_from(batch, offset)) for offset in offsets]


def _read_message_header(thread: Thread, pointer: int) -> _MessageHeader:
    return _MessageHeader(*MSGHDR.unpack(thread.read(pointer, MSGHDR.size)))


def _with_real_credentials(message: re.Match[bytes]) -> bytes:
    """Return a credentials message with NODE_UID as its user.

    The kernel refuses any other user.
    """
    pid, _uid, _gid = UCRED.unpack(message["ucred"])
    return CREDENTIALS_HEADER + UCRED.pack(pid, NODE_UID, os.getegid())


def _patch_control_messages(thread: Thread, header_pointer: int) -> None:
    header = _read_message_header(thread, header_pointer)  # again, for the size that was received
    control = thread.read(header.control_pointer, header.control_size)
    if message := CREDENTIALS_MESSAGE.search(control):
        _patch_peer_credentials(thread, header.control_pointer + message.start("ucred"))


def _get_peer_credentials(thread: Thread) -> Action:
    """Handle getsockopt. The seccomp filter has checked that the option is SO_PEERCRED."""
    level = as_int(thread.arguments[1])
    if level != SOL_SOCKET:
        return None

    def patch_result(result: int) -> int:
        if result == 0:
            _patch_peer_credentials(thread, pointer=thread.arguments[3])
        return result

    return Rewrite({}, on_return=patch_result)


def _patch_peer_credentials(thread: Thread, pointer: int) -> None:
    """In a struct ucred from the kernel, replace the peer's real user with its emulated one."""
    pid, real_uid, _gid = UCRED.unpack(thread.read(pointer, UCRED.size))
    if real_uid == NODE_UID:
        # The user of another tracer's process is unknown, and taken to be the caller's.
        peer = thread.all_threads.get(pid, thread).credentials
        thread.write(pointer, UCRED.pack(pid, peer.uids.effective, peer.gids.effective))

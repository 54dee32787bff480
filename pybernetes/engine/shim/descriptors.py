"""Sends and receives file descriptors over a socket, and polls them."""

import select
import socket
import struct

Streams = tuple[int, int, int]
"""The descriptors of a program's stdin, stdout and stderr."""
STANDARD_STREAMS: Streams = (0, 1, 2)
DESCRIPTOR = struct.Struct("i")


def send(connection: socket.socket, data: bytes, descriptor: int) -> None:
    """Send data with a descriptor.

    `socket.send_fds` is not used because it imports a module, which it would look for among the
    container's files.
    """
    rights = (socket.SOL_SOCKET, socket.SCM_RIGHTS, DESCRIPTOR.pack(descriptor))
    connection.sendmsg([data], [rights])


def receive(connection: socket.socket, size: int, descriptors_max: int) -> tuple[bytes, list[int]]:
    """Receive up to `size` bytes and their descriptors, which are set close-on-exec.

    `socket.recv_fds` is not used because it ignores its flags.
    """
    ancillary_size = socket.CMSG_SPACE(descriptors_max * DESCRIPTOR.size)
    data, ancillary, _flags, _address = connection.recvmsg(
        size, ancillary_size, socket.MSG_CMSG_CLOEXEC
    )
    descriptors = []
    for _level, _type, packed_descriptors in ancillary:
        for (descriptor,) in DESCRIPTOR.iter_unpack(packed_descriptors):
            descriptors.append(descriptor)
    return data, descriptors


def is_readable(descriptor: int) -> bool:
    """Return whether a read would return at once."""
    poll = select.poll()
    poll.register(descriptor, select.POLLIN)
    return bool(poll.poll(0))

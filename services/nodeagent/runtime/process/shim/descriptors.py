"""Receives file descriptors over a socket."""

import socket
import struct

ONE = struct.Struct("i")


def receive(connection: socket.socket, size: int, descriptors_max: int) -> tuple[bytes, list[int]]:
    """Receive up to `size` bytes and their descriptors, which are set close-on-exec.

    `socket.recv_fds` is not used because it ignores its flags.
    """
    room = socket.CMSG_SPACE(descriptors_max * ONE.size)
    data, more, _, _ = connection.recvmsg(size, room, socket.MSG_CMSG_CLOEXEC)
    return data, [found for _, _, each in more for (found,) in ONE.iter_unpack(each)]

"""Creates a container's TTY where its programs can find it by name."""

import errno
import fcntl
import os
import struct
import termios

TIOCSPTLCK, TIOCGPTPEER, TIOCGPTN = 0x40045431, 0x5441, 0x80045430
"""Linux ioctls on a PTY master: unlock the peer, open it, and get its number."""


def make_terminal(device: str) -> tuple[int, int]:
    """Open a new PTY through a device such as /dev/ptmx; return (master, peer)."""
    master = os.open(device, os.O_RDWR | os.O_NOCTTY)
    return master, open_peer(master)


def open_peer(master: int) -> int:
    """Unlock and open the other end of a PTY."""
    flags = os.O_RDWR | os.O_NOCTTY | os.O_CLOEXEC
    fcntl.ioctl(master, TIOCSPTLCK, struct.pack("i", 0))
    try:
        return fcntl.ioctl(master, TIOCGPTPEER, flags)
    except OSError as error:
        # gVisor lacks that call. A name is only right for a PTY of this process's /dev/pts.
        if error.errno != errno.ENOTTY or os.fstat(master).st_dev != os.stat("/dev/pts").st_dev:
            raise
    (number,) = struct.unpack("I", fcntl.ioctl(master, TIOCGPTN, bytes(4)))
    return os.open(f"/dev/pts/{number}", flags)


def set_controlling_terminal() -> None:
    """Make standard input the controlling terminal."""
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)


def resize(descriptor: int, rows: int, columns: int) -> None:
    """Set a terminal's size in characters."""
    fcntl.ioctl(descriptor, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))

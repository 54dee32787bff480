"""Creates a container's TTY where its programs can find it by name."""

import fcntl
import os
import struct
import termios

TIOCSPTLCK, TIOCGPTPEER = 0x40045431, 0x5441
"""Linux ioctls on a PTY master: unlock the peer, and open it."""


def make_terminal(device: str) -> tuple[int, int]:
    """Open a new PTY through a device such as /dev/ptmx; return (master, peer)."""
    master = os.open(device, os.O_RDWR | os.O_NOCTTY)
    fcntl.ioctl(master, TIOCSPTLCK, struct.pack("i", 0))
    return master, fcntl.ioctl(master, TIOCGPTPEER, os.O_RDWR | os.O_NOCTTY | os.O_CLOEXEC)


def set_controlling_terminal() -> None:
    """Make standard input the controlling terminal."""
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)


def resize(descriptor: int, rows: int, columns: int) -> None:
    """Set a terminal's size in characters."""
    fcntl.ioctl(descriptor, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))

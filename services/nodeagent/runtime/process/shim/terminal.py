"""Creates a container's TTY where its programs can find it by name."""

import fcntl
import os
import struct
import termios

TIOCSPTLCK, TIOCGPTPEER = 0x40045431, 0x5441
"""Requests to a terminal's device, of Linux: (un)lock the other side, and open it."""


def make_terminal(device: str) -> tuple[int, int]:
    """Return both sides of a new terminal, made by a device such as /dev/ptmx."""
    ours = os.open(device, os.O_RDWR | os.O_NOCTTY)
    fcntl.ioctl(ours, TIOCSPTLCK, struct.pack("i", 0))
    return ours, fcntl.ioctl(ours, TIOCGPTPEER, os.O_RDWR | os.O_NOCTTY | os.O_CLOEXEC)


def control() -> None:
    """Make our standard input the terminal that controls us."""
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)


def resize(descriptor: int, rows: int, columns: int) -> None:
    """Set a terminal's size in characters."""
    fcntl.ioctl(descriptor, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))

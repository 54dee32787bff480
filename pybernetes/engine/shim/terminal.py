"""Creates a container's TTY where its programs can find it by name."""

import errno
import fcntl
import os
import struct
import termios

TIOCSPTLCK = 0x40045431
"""The ioctl that locks or unlocks the peer of a PTY master."""
TIOCGPTPEER = 0x5441
"""The ioctl that opens the peer."""
TIOCGPTN = 0x80045430
"""The ioctl that returns the peer's number in /dev/pts."""
C_INT = struct.Struct("i")
UNLOCKED = C_INT.pack(0)
WINDOW_SIZE = struct.Struct("HH4x")
"""`struct winsize`: rows, columns, and an unused size in pixels."""
PEER_FLAGS = os.O_RDWR | os.O_NOCTTY | os.O_CLOEXEC
STDIN_FILENO = 0


def make_terminal(device: str) -> tuple[int, int]:
    """Open a new PTY through a device such as /dev/ptmx; return (master, peer)."""
    master = os.open(device, os.O_RDWR | os.O_NOCTTY)
    return master, open_peer(master)


def open_peer(master: int) -> int:
    """Unlock and open the other end of a PTY."""
    fcntl.ioctl(master, TIOCSPTLCK, UNLOCKED)
    try:
        return fcntl.ioctl(master, TIOCGPTPEER, PEER_FLAGS)
    except OSError as error:
        lacks_ioctl = error.errno == errno.ENOTTY  # as in gVisor
        if lacks_ioctl and _is_in_own_devpts(master):
            return os.open(_peer_path(master), PEER_FLAGS)
        raise


def _is_in_own_devpts(master: int) -> bool:
    """Return whether a PTY belongs to our /dev/pts. If not, its path names another PTY."""
    return os.fstat(master).st_dev == os.stat("/dev/pts").st_dev


def _peer_path(master: int) -> str:
    packed_number = fcntl.ioctl(master, TIOCGPTN, bytes(C_INT.size))
    (number,) = C_INT.unpack(packed_number)
    return f"/dev/pts/{number}"


def set_controlling_terminal() -> None:
    """Make standard input the controlling terminal."""
    fcntl.ioctl(STDIN_FILENO, termios.TIOCSCTTY, 0)


def resize(descriptor: int, rows: int, columns: int) -> None:
    """Set a terminal's size in characters."""
    fcntl.ioctl(descriptor, termios.TIOCSWINSZ, WINDOW_SIZE.pack(rows, columns))

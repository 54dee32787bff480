"""In-memory files, for libraries that read only from files."""

import os


def memory_file(name: str) -> int:
    """Return the descriptor of a new one. Its path is `/proc/self/fd/<descriptor>`.

    Pythons that were built for old systems, as those of uv and conda, lack os.memfd_create.
    """
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    import ctypes

    close_on_exec = 1
    libc = ctypes.CDLL(None, use_errno=True)
    descriptor: int = libc.memfd_create(name.encode(), close_on_exec)
    if descriptor < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return descriptor

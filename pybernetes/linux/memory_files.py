"""In-memory files, for libraries that read only from files."""

import os
from collections.abc import Iterator
from contextlib import contextmanager


def memory_file(name: str) -> int:
    """Create a memfd and return its descriptor. Its path is `/proc/self/fd/<descriptor>`.

    Python builds for old systems, such as those of uv and conda, lack os.memfd_create.
    """
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name)
    from .libc import checked, libc

    close_on_exec = 1
    return checked(libc.memfd_create(name.encode(), close_on_exec))


@contextmanager
def path_to(content: bytes) -> Iterator[str]:
    """Yield the path of a private file with this content. Raises OSError.

    Without /proc, as for a client on macOS, it is a temporary file.
    """
    if os.path.isdir("/proc/self/fd"):
        with open(memory_file("content"), "wb", 0) as file:
            file.write(content)
            yield f"/proc/self/fd/{file.fileno()}"
    else:
        import tempfile

        with tempfile.NamedTemporaryFile(buffering=0) as temporary:
            temporary.write(content)
            yield temporary.name

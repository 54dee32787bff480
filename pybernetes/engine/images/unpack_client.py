"""Runs `unpack.py` as a child process, and streams an image layer to it as the layer arrives."""

import asyncio
import json
import shutil
import socket
import sys
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING

from ..core.manifests import ImageError
from ..host.owner_keeping import OwnerKeeping

if TYPE_CHECKING:
    from .unpack import UnpackReport

UNPACK = f"""import sys; sys.path += sys.argv[4:]
from {__package__}.unpack import main; sys.exit(main(*sys.argv[1:4]))"""
"""The code for `python -c`. It takes three arguments for `main`, and then the import paths."""
PACKAGES = ("pybernetes", "isal")
"""The packages that the unpacker imports."""
FREE_BYTES_MIN = 256 << 20
"""Disk space that unpacking a layer must leave free."""


async def run_unpacker(
    directory: Path,
    lock: int,
    tar: AsyncGenerator[bytes],
    owners: OwnerKeeping,
    *,
    error_prefix: str = "",
) -> "UnpackReport":
    """Unpack a tar archive into a directory, and return its digests and size.

    `lock` is the descriptor of a file lock that the caller holds. The child process inherits it, so
    no new attempt starts while the child still writes. Raises ImageError.
    """
    command = _command(directory, owners)
    parent_socket, child_socket = socket.socketpair()
    parent_socket.setblocking(False)
    with parent_socket:
        with child_socket:
            child = await asyncio.create_subprocess_exec(
                *command,
                stdin=child_socket.fileno(),
                stdout=asyncio.subprocess.PIPE,
                pass_fds=(lock,),
            )
        assert child.stdout is not None
        try:
            await _send(tar, parent_socket)
            output = (await child.stdout.read()).decode()
            exit_code = await child.wait()
        finally:
            if child.returncode is None:
                child.kill()
                await child.wait()
    if exit_code != 0:
        cause = output or f"unpacking it ended with {exit_code}"
        raise ImageError(error_prefix + cause)
    report: "UnpackReport" = json.loads(output)
    return report


def _command(directory: Path, owners: OwnerKeeping) -> list[str]:
    bare_python = [sys.executable, "-I", "-S"]
    bytes_max = shutil.disk_usage(directory).free - FREE_BYTES_MIN
    records_owners = "records" if owners.are_recorded else ""
    arguments = [str(directory), str(bytes_max), records_owners]
    return [*bare_python, "-c", UNPACK, *arguments, *_import_paths()]


async def _send(tar: AsyncGenerator[bytes], connection: socket.socket) -> None:
    with suppress(ConnectionError):  # the child has exited and reports why
        async with aclosing(tar) as chunks:
            async for chunk in chunks:
                await asyncio.get_running_loop().sock_sendall(connection, chunk)
    connection.shutdown(socket.SHUT_WR)


@cache
def _import_paths() -> tuple[str, ...]:
    """Return the import paths of PACKAGES, which `python -S` lacks."""
    paths = []
    for name in PACKAGES:
        spec = find_spec(name)
        if spec is not None and spec.origin is not None:
            # For example, site-packages/isal/__init__.py gives site-packages.
            paths.append(str(Path(spec.origin).parents[1]))
    return tuple(dict.fromkeys(paths))

"""The node's registry logins: those that `docker login` keeps in a file or a credential helper.

Both are read for each pull, so a new login needs no restart. A helper's output may contain secrets,
so error messages never include it. Source: docker/docker-credential-helpers, README.md.
"""

import asyncio
import os
import shlex
import signal
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from weakref import WeakValueDictionary

from pybernetes.linux.presence import is_file
from pybernetes.uninterrupted import in_thread

from ..core import logins
from ..core.logins import DockerConfig, Login
from ..core.references import Reference
from ..host.user_namespace import as_host_user

HELPER_TIMEOUT_S = 30.0
REAP_TIMEOUT_S = 5.0
OUTPUT_BYTES_MAX = 1 << 20
NO_CREDENTIALS = b"credentials not found in native keychain"
"""The output of a helper that has no login for a registry."""


class LoginError(Exception):
    """The logins cannot be read; the message gives the reason."""


class LookupResult(NamedTuple):
    logins: tuple[Login, ...] = ()
    error: str = ""
    """Why the logins could not be read; a pull then goes on without them."""


class _SharedLookup:
    """A lookup whose result serves all pulls that wait for it."""

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        self.result: LookupResult | None = None


class DockerLogin:
    """The logins of one config.json."""

    def __init__(self, path: Path) -> None:
        self._path = path
        # The lookups in progress, by image name. An entry vanishes if all its pulls are cancelled.
        self._lookups: WeakValueDictionary[str, _SharedLookup] = WeakValueDictionary()

    async def find(self, image: Reference) -> LookupResult:
        """Return the logins for an image. Concurrent pulls run a credential helper only once."""
        lookup = self._lookups.setdefault(image.name, _SharedLookup())
        async with lookup.lock:
            if lookup.result is None:
                try:
                    lookup.result = LookupResult(logins=await self._read_logins(image))
                except LoginError as error:
                    lookup.result = LookupResult(error=str(error))
                self._lookups.pop(image.name, None)  # a later pull must see a new login
            return lookup.result

    async def _read_logins(self, image: Reference) -> tuple[Login, ...]:
        config = await in_thread(read, self._path)
        helper = config.helper_for(image)
        server = logins.helper_server(image)
        if helper and (from_helper := await _ask_helper(helper, server)):
            return from_helper
        try:
            return config.logins_for(image)
        except ValueError as error:
            raise LoginError(f"{self._path}: {error}") from None


def read(path: Path) -> DockerConfig:
    """Read a config.json. Raises LoginError."""
    try:
        if not is_file(path):
            raise LoginError(f"{path} is not a file; `docker login` creates Docker's config.json")
        return logins.docker_config(path.read_bytes())
    except OSError as error:
        raise LoginError(f"{path}: {error.strerror}") from None
    except ValueError as error:
        raise LoginError(f"{path}: {error}") from None


async def _ask_helper(helper: str, server: str) -> tuple[Login, ...]:
    """Return the login that a credential helper keeps, if any. Raises LoginError."""
    try:
        exit_code, output = await _run_helper(helper, server)
        if exit_code == 0:
            return logins.helper_logins(output)
        if output.strip() == NO_CREDENTIALS:
            return ()
        problem = f"exited with code {exit_code}"
    except FileNotFoundError:
        raise LoginError(f"{helper} is not on the node agent's PATH") from None
    except TimeoutError:
        problem = f"did not finish in {HELPER_TIMEOUT_S:g} s"
    except OSError as error:
        problem = f"cannot be started: {error.strerror}"
    except ValueError as error:
        problem = f"printed an invalid response: {error}"
    command = f"echo {shlex.quote(server)} | {shlex.quote(helper)} get"
    raise LoginError(f"{helper} {problem}; try `{command}` as the node agent's user")


async def _run_helper(helper: str, server: str) -> tuple[int, bytes]:
    """Return a helper's exit code and output. Raises OSError, or ValueError for too much output."""
    child = await asyncio.create_subprocess_exec(
        # Keychains check who asks, so the helper must see the user ID that we have on the host,
        # not the one in our user namespace.
        *as_host_user(helper, "get"),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.DEVNULL,
        start_new_session=True,
    )
    assert child.stdin is not None
    assert child.stdout is not None
    exit_code = None
    try:
        async with asyncio.timeout(HELPER_TIMEOUT_S):
            if not child.stdin.is_closing():  # the helper may have exited already
                child.stdin.write(server.encode())
            child.stdin.close()
            output = await _read_output(child.stdout)
            exit_code = await child.wait()
    finally:
        if exit_code is None:  # timed out, cancelled or failed
            await _kill_helper(child)
    return exit_code, output


async def _read_output(stdout: asyncio.StreamReader) -> bytes:
    output = bytearray()
    while chunk := await stdout.read(OUTPUT_BYTES_MAX):
        output += chunk
        if len(output) > OUTPUT_BYTES_MAX:
            raise ValueError(f"it is longer than {OUTPUT_BYTES_MAX} bytes")
    return bytes(output)


async def _kill_helper(child: asyncio.subprocess.Process) -> None:
    """Kill a helper and the programs that it started, and read its pipe so that it closes."""
    with suppress(ProcessLookupError):
        os.killpg(child.pid, signal.SIGKILL)
    with suppress(TimeoutError):  # a daemon may hold the pipe
        async with asyncio.timeout(REAP_TIMEOUT_S):
            while child.stdout and await child.stdout.read(OUTPUT_BYTES_MAX):
                pass
            await child.wait()

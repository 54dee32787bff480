"""Decides whether the node agent can run its pods on the configured Docker engine.

The agent must be root, and Docker Engine must run as root, on this machine and in this PID
namespace. That is because the agent connects each pod sandbox to the network bridge itself, and
finds the sandbox by the PID that the engine reports.

Otherwise the choice is the process runtime.
"""

import asyncio
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import aiohttp

from pybernetes.engine.host.privileges import is_root
from pybernetes.linux.pids import read_proc_file, read_status
from pybernetes.machinery.host_restrictions import Restriction

from ..choice import NO_ENGINE, OR_PROCESS, RuntimeChoice
from .engine import Docker, DockerError, UnusableEngine, address_of, connect

USE_LOCAL_ENGINE = f"point DOCKER_HOST at a local Docker Engine that runs as root, {OR_PROCESS}"
USE_IN_DOCKER = f"run the cluster inside the engine with `pybernetes up --in-docker`, {OR_PROCESS}"
NEEDS_ROOT = Restriction(
    "the Docker runtime needs root, even for members of the docker group",
    f"run pybernetes with sudo, use `pybernetes up --in-docker`, {OR_PROCESS}",
)


async def examine_engine(timeout_s: float) -> RuntimeChoice:
    """Return `docker` if the engine is usable, and otherwise `process` with the reason."""
    try:
        async with connect() as docker:
            version, _ = await require_engine(docker, timeout_s)
    except UnusableEngine as error:
        return RuntimeChoice(
            "process", reason=error.why.cause, engine_answered=error.answered, fix=error.why.fix
        )
    reason = f"Docker {version['Version']} runs at {address_of(docker)}"
    return RuntimeChoice("docker", reason, engine_answered=True)


async def require_engine(docker: Docker, timeout_s: float) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the engine's `/version` and `/info`. Raises UnusableEngine."""
    address = address_of(docker)
    try:
        async with asyncio.timeout(timeout_s):
            version = dict(await docker._query_json("version", versioned_api=False))
            info = dict(await docker._query_json("info", versioned_api=False))
    except TimeoutError:
        cause = f"the Docker engine at {address} did not respond within {timeout_s:g} s"
    except DockerError as error:
        detail = getattr(error.__context__, "strerror", None) or error.message
        cause = f"cannot use the Docker engine at {address}: {detail}"
    except (aiohttp.ClientError, OSError, TypeError, ValueError) as error:
        cause = f"{address} does not respond like a Docker engine: {error}"
    else:
        if problem := _restriction(address, version, info):
            raise UnusableEngine(problem, answered=True)
        return version, info
    fix = NO_ENGINE.fix if _is_root() else NEEDS_ROOT.fix
    raise UnusableEngine(Restriction(cause, fix))


def _restriction(
    address: str, version: Mapping[str, Any], info: Mapping[str, Any]
) -> Restriction | None:
    """Return why a responding engine is unusable; None if it is usable."""
    engine = f"the engine at {address}"
    if any("Podman" in component["Name"] for component in version.get("Components") or ()):
        return Restriction(f"{engine} is Podman, not Docker", USE_LOCAL_ENGINE)
    if "name=rootless" in (info.get("SecurityOptions") or ()):
        return Restriction(f"{engine} is rootless Docker", USE_LOCAL_ENGINE)
    if (host := info.get("Name")) != socket.gethostname():
        return Restriction(f'{engine} runs on another host, "{host}"', USE_IN_DOCKER)
    if not _is_root():  # before the next check: /proc may hide the processes of other users
        return NEEDS_ROOT
    if not _sees_dockerd():
        return Restriction(f"{engine} runs in another PID namespace", USE_IN_DOCKER)
    return None


def _is_root() -> bool:
    return Path("/proc/self/status").exists() and is_root()  # `doctor` also runs on macOS


def _sees_dockerd() -> bool:
    """Return whether a dockerd runs in this PID namespace, and not in a nested one."""
    pids = (int(path.name) for path in Path("/proc").glob("[0-9]*"))
    daemons = (pid for pid in pids if (read_proc_file(pid, "comm") or "").startswith("dockerd"))
    # NSpid lists a process's PID in this namespace and in each nested one.
    return any(read_status(pid).get("NSpid") == str(pid) for pid in daemons)

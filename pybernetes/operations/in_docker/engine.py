"""Runs the `docker` command, and checks that its engine can host a cluster in a container.

The command is used instead of the API because it knows the user's contexts and Docker Desktop.
"""

import json
import os
import subprocess
from typing import IO
from urllib.parse import urlsplit

from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery.host_restrictions import Restriction

TIMEOUT_S = 600
"""The timeout of a `docker` call, which may transfer an image or wait for pods to stop."""
LOCAL_SCHEMES = ("unix", "npipe", "fd")
LOCAL_HOSTS = ("localhost", "127.0.0.1", "::1")
USE_LOCAL = "unset DOCKER_HOST DOCKER_CONTEXT; docker context use default"
NOT_INSTALLED = Restriction(
    "the docker command is not installed",
    "install Docker Engine or Docker Desktop (https://docs.docker.com/get-docker/)",
)
PODMAN = Restriction(
    "the docker command is Podman, which is not supported",
    "install Docker Engine or Docker Desktop, or on Linux run `pybernetes up` instead",
)


def attempt(
    *arguments: str, stdin: IO[bytes] | None = None, stdout: IO[bytes] | None = None
) -> subprocess.CompletedProcess[str]:
    """Run `docker`, and capture its output, whether or not it fails. Raises ClusterError if it
    hangs.
    """
    try:
        return subprocess.run(
            ("docker", *arguments),
            stdin=stdin or subprocess.DEVNULL,
            stdout=stdout or subprocess.PIPE,
            stderr=subprocess.PIPE,
            errors="replace",
            timeout=TIMEOUT_S,
            check=False,
        )
    except FileNotFoundError:
        raise _refusal(NOT_INSTALLED) from None
    except subprocess.TimeoutExpired:
        raise ClusterError(f"docker {arguments[0]} did not finish in {TIMEOUT_S} s") from None


def docker(*arguments: str, stdin: IO[bytes] | None = None, stdout: IO[bytes] | None = None) -> str:
    """Run `docker`; return its output. Raises ClusterError if it fails."""
    result = attempt(*arguments, stdin=stdin, stdout=stdout)
    if result.returncode != 0:
        raise ClusterError(f"docker {arguments[0]}: {result.stderr.strip()}")
    return (result.stdout or "").strip()


def has(kind: str, name: str) -> bool:
    """Return whether the engine has an `image` or a `volume`."""
    return attempt(kind, "inspect", "--", name).returncode == 0


def require() -> None:
    """Raise ClusterError, with the cause and the fix, unless the engine can run a cluster."""
    template = "--format={{.Endpoints.docker.Host}}"
    # If `context inspect` fails, as with Podman, the endpoint is empty and counts as local. `docker
    # info` below then finds the cause.
    endpoint = (
        os.environ.get("DOCKER_HOST") or attempt("context", "inspect", template).stdout.strip()
    )
    if remote := endpoint_restriction(endpoint):
        raise _refusal(remote)
    result = attempt("info", "--format={{json .}}")
    if restriction := info_restriction(
        json.loads(result.stdout or "{}"), result.stderr.strip(), endpoint
    ):
        raise _refusal(restriction)


def _refusal(restriction: Restriction) -> ClusterError:
    return ClusterError(f"cannot run a cluster in Docker: {restriction}")


def endpoint_restriction(endpoint: str) -> Restriction | None:
    """Return a restriction if the engine is on another machine."""
    url = urlsplit(endpoint if "://" in endpoint else f"tcp://{endpoint}")
    if url.scheme in LOCAL_SCHEMES or (url.hostname or "localhost") in LOCAL_HOSTS:
        return None
    cause = f"the engine at {endpoint} is remote, so its ports are not on this machine's loopback"
    return Restriction(cause, USE_LOCAL)


def info_restriction(info: dict[str, list[str]], stderr: str, endpoint: str) -> Restriction | None:
    """Return why the output of `docker info` rules the engine out; None if it is usable."""
    if not info.get("ServerVersion"):
        # Podman's `info` has a `host` section, which Docker's lacks.
        is_podman = "host" in info or "Cannot connect to Podman" in stderr
        if is_podman:
            return PODMAN
        error = " ".join(info.get("ServerErrors") or ()) or stderr
        if "permission denied" in error.lower():
            fix = 'sudo usermod -aG docker "$USER", then log in again'
            return Restriction(f"you have no permission to use {endpoint}", fix)
        fix = "sudo systemctl start docker, or start Docker Desktop"
        return Restriction(f"the engine does not respond ({error.rstrip('.')})", fix)
    if "name=rootless" in (info.get("SecurityOptions") or ()):
        cause = "a rootless engine cannot run privileged containers"
        return Restriction(cause, f"{USE_LOCAL}; or run `pybernetes up` without Docker")
    return None

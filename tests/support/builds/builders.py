"""BuildKit in a private Docker Engine, and `pybernetes build` in each mode."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from ..gvisor import AS_NOBODY
from ..image_registry import ImageRegistry
from ..own_network import own_network
from ..requirements import BUILDKIT
from ..rootless_user import NOBODY, RootlessUser
from ..unprivileged import IMITATED
from ..waiting import until
from .contexts import ARCHIVES, base

MODES = ("root", "rootless", "traced")
OWN_RUN = ("unshare", "--mount", "sh", "-c", 'mount -t tmpfs none /run && exec "$@"', "sh")
"""Hides the host's containerd from dockerd, and leaves none of its data behind."""


@contextmanager
def buildkit() -> Iterator[tuple[ImageRegistry, Sequence[str]]]:
    """In a network without a route out, yield the base image's registry and BuildKit's command."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/tmp")))
        stack.enter_context(own_network())
        subprocess.run(("ip", "link", "set", "lo", "up"), check=True)
        registry = stack.enter_context(ImageRegistry())
        registry.add("base:1", base())
        registry.content["p.tgz"] = ARCHIVES["p.tgz"]
        # With the older image store, `COPY --link` is an ordinary copy.
        (settings := directory / "json").write_text('{"features":{"containerd-snapshotter":true}}')
        log = directory / "log"
        socket = f"unix://{directory}/socket"
        command = (f"{BUILDKIT}/usr/sbin/dockerd", f"--host={socket}", f"--config-file={settings}")
        flags = ("--data-root=/run/data", "--bridge=none", "--iptables=false", "--ip6tables=false")
        output = stack.enter_context(log.open("w"))
        daemon = stack.enter_context(subprocess.Popen((*OWN_RUN, *command, *flags), stderr=output))
        stack.callback(daemon.terminate)
        until(lambda: "API listen" in log.read_text() or daemon.poll() is not None, what="dockerd")
        assert daemon.poll() is None, log.read_text()
        buildx = f"{BUILDKIT}/usr/libexec/docker/cli-plugins/docker-buildx"
        client = ("env", f"DOCKER_HOST={socket}", f"DOCKER_CONFIG={directory}/client", buildx)
        yield registry, (*client, "build", "--network=host", "--no-cache", "--provenance=false")


def ours(mode: str, home: Path) -> Sequence[str]:
    """Return the command of `pybernetes build`, with an empty store in a new directory."""
    home.mkdir()
    rootless = RootlessUser(home, 0).prefix
    env = (*rootless[rootless.index("env") :], f"XDG_DATA_HOME={home}/share")
    if mode != "root":
        os.chown(home, NOBODY, NOBODY)
    prefix = {"root": env, "rootless": rootless, "traced": (*IMITATED, *AS_NOBODY, *env)}[mode]
    return (*prefix, sys.executable, "-m", "pybernetes", "build")

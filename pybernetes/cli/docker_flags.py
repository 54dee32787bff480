"""The flags of `docker build` that cannot change an image, so that Makefiles can call `build`."""

import argparse
from collections.abc import Iterator
from typing import Final

from .arguments import Add

NO_EFFECT: Final = {
    "--builder": "there is only one builder",
    "--cache-from": "only the local build cache is read",
    "--cache-to": "only the local build cache is written",
    "--cpu-period": "RUN has no resource limits",
    "--cpu-quota": "RUN has no resource limits",
    "--cpu-shares": "RUN has no resource limits",
    "--cpuset-cpus": "RUN has no resource limits",
    "--memory": "RUN has no resource limits",
    "--memory-swap": "RUN has no resource limits",
    "--ssh": "a RUN that mounts an SSH agent is refused",
}
"""The flags that are accepted with a warning, and the reason that it gives. Each takes a value."""


def add_flags(add: Add) -> None:
    """Add the flags, which `--help` does not list."""
    hidden = argparse.SUPPRESS
    # Every build does what these ask for.
    add("--rm", "--rm=true", "--force-rm", "--force-rm=true", action="store_true", help=hidden)
    add("--load", "--load=true", action="store_true", help=hidden)
    add("--progress", choices=("auto", "plain", "tty"), help=hidden)  # the output is always plain
    add("--compress", action="store_true", help=hidden)  # the context is sent nowhere
    add("--network", choices=("default", "host"), help=hidden)
    add("--provenance", choices=("false",), help=hidden)
    add("--sbom", choices=("false",), help=hidden)
    # Go's spelling of a switch with a value, which argparse refuses.
    for flag, dest in (("--no-cache", "no_cache"), ("--pull", "pull")):
        add(f"{flag}=true", dest=dest, action="store_true", help=hidden)
        add(f"{flag}=false", dest=dest, action="store_false", default=False, help=hidden)
    for flag in NO_EFFECT:
        add(flag, dest=flag, help=hidden)


def warnings(arguments: argparse.Namespace) -> Iterator[str]:
    """Yield a warning for each given flag that has no effect."""
    for flag, reason in NO_EFFECT.items():
        if getattr(arguments, flag) is not None:
            yield f"warning: {flag} has no effect: {reason}"

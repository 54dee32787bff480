"""Makes `pybernetes build` accept those flags of `docker build` that cannot change an image.

So an existing Makefile can call it in place of Docker.
"""

import argparse
from collections.abc import Iterator, Sequence
from typing import Final

from .arguments import Add

NO_LIMITS: Final = "RUN has no resource limits"
NO_EFFECT: Final = {
    "--builder": "there is only one builder",
    "--cache-from": "only the local build cache is read",
    "--cache-to": "only the local build cache is written",
    "--cpu-period": NO_LIMITS,
    "--cpu-quota": NO_LIMITS,
    "--cpu-shares": NO_LIMITS,
    "--cpuset-cpus": NO_LIMITS,
    "--memory": NO_LIMITS,
    "-m": NO_LIMITS,
    "--memory-swap": NO_LIMITS,
    "--ssh": "a RUN that mounts an SSH agent is refused",
}
"""The flags that are accepted with a warning, and the reason that it gives. Each takes a value."""
SWITCHES: Final = ("--compress", "--force-rm", "--load", "--no-cache", "--pull", "--quiet", "--rm")


def translate(words: Sequence[str]) -> list[str]:
    """Rewrite the spellings of Docker that argparse cannot express.

    `buildx build` becomes `build`, `--pull=true` becomes `--pull`, and `--pull=false` removes it.
    """
    if list(words[:2]) == ["buildx", "build"]:
        words = words[1:]
    translated: list[str] = []
    for word in words:
        flag, _, value = word.partition("=")
        if flag not in SWITCHES or value not in ("true", "false"):
            translated.append(word)
        elif value == "true":
            translated.append(flag)
        else:  # the last one wins
            translated = [earlier for earlier in translated if earlier != flag]
    return translated


def add_flags(add: Add) -> None:
    """Add the flags, which `--help` does not list."""
    hidden = argparse.SUPPRESS
    # Every build does what these ask for.
    add("--load", action="store_true", help=hidden)
    add("--rm", "--force-rm", action="store_true", help=hidden)
    add("--network", choices=("default", "host"), help=hidden)
    add("--provenance", choices=("false",), help=hidden)
    add("--sbom", choices=("false",), help=hidden)

    add("--compress", action="store_true", help=hidden)  # the context is sent nowhere
    add("--progress", choices=("auto", "plain", "tty", "quiet"), help=hidden)
    for flag in NO_EFFECT:
        add(flag, dest=flag, help=hidden)


def is_quiet(arguments: argparse.Namespace) -> bool:
    """Return whether a build prints only the image's ID."""
    return bool(arguments.quiet or arguments.progress == "quiet")


def warnings(arguments: argparse.Namespace) -> Iterator[str]:
    """Yield a warning for each given flag that has no effect."""
    for flag, reason in NO_EFFECT.items():
        if getattr(arguments, flag) is not None:
            yield f"warning: {flag} has no effect: {reason}"

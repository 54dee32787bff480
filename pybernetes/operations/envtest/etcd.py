"""The store, with the flags that envtest gives to etcd."""

import gc
import sys
from collections.abc import Sequence
from functools import partial

from pybernetes.component import config as configuration
from pybernetes.services.store.config import Config

from . import flags, program

PROGRAM = "etcd"


def configure(arguments: Sequence[str], warnings: list[str]) -> Config:
    """Return the settings for etcd's arguments. Raises ValueError."""
    given = flags.parse(arguments)
    listen = _address(given, "listen-client-urls")
    peer = _address(given, "listen-peer-urls")
    name = flags.take(given, "name", "default")
    defaults = {"listen": listen, "metrics-listen": listen, "peer-listen": peer, "name": name}
    defaults["initial-cluster"] = f"{name}={peer}"
    given = {flag: [value] for flag, value in defaults.items()} | given
    return configuration.parse(Config, PROGRAM, [*flags.for_service(Config, given, warnings)], {})


def _address(given: flags.Flags, flag: str) -> str:
    url = flags.take(given, flag)
    if not url.startswith("http://") or "," in url:
        raise ValueError(f"--{flag}: Invalid value: {url!r}: must be one URL, http://HOST:PORT")
    return url.removeprefix("http://").rstrip("/")


def _serve(config: Config) -> int:
    from pybernetes.component.run import run_with
    from pybernetes.services.store.app import start

    gc.freeze()
    gc.enable()
    return run_with(PROGRAM, config, start)


if __name__ == "__main__":
    sys.exit(program.run(PROGRAM, partial(configure, sys.argv[1:]), _serve))

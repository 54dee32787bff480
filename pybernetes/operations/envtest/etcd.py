"""Runs our store as the `etcd` of controller-runtime's envtest, with etcd's flags."""

import gc
import sys
from collections.abc import Sequence
from functools import partial

from pybernetes.component import config as configuration
from pybernetes.services.store.config import Config

from .. import upstream_flags
from . import flags, program

PROGRAM = "etcd"


def configure(arguments: Sequence[str]) -> Config:
    """Translate etcd's arguments into the store's settings. Raises ValueError."""
    options = flags.parse(arguments)
    listen = _take_address(options, "listen-client-urls")
    peer = _take_address(options, "listen-peer-urls")
    name = flags.take(options, "name", "default")
    defaults = {
        "listen": listen,
        "metrics-listen": listen,
        "peer-listen": peer,
        "name": name,
        "initial-cluster": f"{name}={peer}",
    }
    options = {flag: [value] for flag, value in defaults.items()} | options
    problems: list[str] = []
    store_arguments = [*flags.for_service(Config, options, upstream_flags.ETCD, problems)]
    flags.refuse(problems)
    return configuration.parse(Config, PROGRAM, store_arguments, environ={})


def _take_address(options: flags.Flags, flag: str) -> str:
    """Remove a flag with a URL from `options`, and return the URL's HOST:PORT."""
    url = flags.take(options, flag)
    if not url.startswith("http://") or "," in url:
        raise ValueError(f"--{flag}: Invalid value: {url!r}: must be one URL, http://HOST:PORT")
    return url.removeprefix("http://").rstrip("/")


def _serve(config: Config) -> int:
    from pybernetes.component.run import run_with
    from pybernetes.services.store.app import start

    # `program.run` has disabled the garbage collector for the imports.
    gc.freeze()
    gc.enable()
    return run_with(PROGRAM, config, start)


if __name__ == "__main__":
    sys.exit(program.run(PROGRAM, partial(configure, sys.argv[1:]), _serve))

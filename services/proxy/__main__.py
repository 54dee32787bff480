"""Start pybernetes-proxy, or undo its changes to the host (`--cleanup true`)."""

import os
import sys

from pybernetes.component.config import ConfigError, parse
from pybernetes.component.run import run
from pybernetes.linux.descriptors import raise_descriptor_limit

from . import cleanup
from .app import start
from .config import Config, with_node_settings

PROGRAM = "pybernetes-proxy"


def main() -> int:
    """Run until SIGTERM; return the exit code."""
    try:
        config = parse(Config, PROGRAM, sys.argv[1:], os.environ)
    except ConfigError as error:
        sys.stderr.write(f"{PROGRAM}: {error}\n")
        return 2
    if config.cleanup:
        cleanup.remove_all(with_node_settings(config))
        return 0
    raise_descriptor_limit()  # each relayed connection takes two file descriptors
    return run(PROGRAM, Config, start)


if __name__ == "__main__":
    sys.exit(main())

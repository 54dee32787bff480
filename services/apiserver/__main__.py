"""Start pybernetes-apiserver."""

import sys

from pybernetes.component.run import run

from .config import Config
from .workers.first import start


def main() -> int:
    """Run until SIGTERM; return the exit code."""
    return run("pybernetes-apiserver", Config, start)


if __name__ == "__main__":
    sys.exit(main())

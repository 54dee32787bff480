"""Start pybernetes-store, or manage backups with `pybernetes-store snapshot`."""

import sys

from pybernetes.component.run import run

from .app import start
from .config import Config


def main() -> int:
    """Run until SIGTERM; return the exit code."""
    if sys.argv[1:2] == ["snapshot"]:
        from .backup import snapshot_cli

        return snapshot_cli.main(sys.argv[2:])
    return run("pybernetes-store", Config, start)


if __name__ == "__main__":
    raise SystemExit(main())

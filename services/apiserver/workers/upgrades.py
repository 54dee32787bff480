"""Keeps an API server from starting workers after its package was upgraded.

Workers are new interpreters, so they would run other code than the first worker.
"""

from pybernetes.component import code_version
from pybernetes.logs import get_logger

log = get_logger("workers")


def may_start_workers() -> bool:
    """Return whether a new worker would run this process's code; warn if not."""
    if is_outdated := code_version.is_outdated():
        log.warning(
            "the package has changed, so no worker is started",
            fix="run `pybernetes up`, or restart an API server that was started by hand",
        )
    return not is_outdated

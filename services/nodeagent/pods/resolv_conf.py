"""Reads the host's resolv.conf, for pods that use the host's DNS servers."""

from pathlib import Path
from typing import Final

from pybernetes.formats.resolv_conf import Resolver, parse
from pybernetes.linux.files import read_host_text
from pybernetes.logs import get_logger

from ..boundaries import raise_if_exhausted

STUB: Final = "127.0.0.53"
"""The stub resolver of systemd-resolved, unreachable from a pod's network namespace."""
UPSTREAM_RESOLV_CONF: Final = Path("/run/systemd/resolve/resolv.conf")
"""Lists the stub's upstream servers. Source: systemd-resolved.service(8)."""

log = get_logger("resolv-conf")


def read(path: Path, upstream: Path = UPSTREAM_RESOLV_CONF) -> Resolver:
    """Parse a resolv.conf; return empty settings if it cannot be read.

    If its only server is the stub, `upstream` is parsed instead. Raises OSError if the process has
    run out of descriptors or memory.
    """
    try:
        resolver = parse(read_host_text(path))
        is_stub = resolver.servers == (STUB,) and upstream.exists()
        return parse(read_host_text(upstream)) if is_stub else resolver
    except OSError as error:
        raise_if_exhausted(error)
        log.warning("no resolver settings", path=str(error.filename), why=error.strerror)
        return Resolver()

"""Preloads modules and data before the services are forked, so that they share the memory.

Each round of loading after a fork costs 2 to 3 MiB, because it writes to shared pages.
"""

import importlib
import ssl
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import msgspec

from pybernetes import transport
from pybernetes.component.rpc.transports import Pair, chosen_pair
from pybernetes.linux import IS_LINUX
from pybernetes.machinery import release_table

from . import programs


def load(names: Iterable[str]) -> None:
    """Import the modules that these programs need, so that forks share them."""
    if not IS_LINUX:  # see `forks.run_as`
        return
    if chosen_pair() is Pair.H2:
        transport.load()
    for program in names:
        programs.load(program)
        if program == "pybernetes-apiserver":
            importlib.import_module("pybernetes.schema.scheme").load()
    release_table.load()
    importlib.import_module("encodings.idna")  # needed to resolve any host name
    for kind in msgspec.Struct.__subclasses__():
        if hasattr(kind, "resource"):
            msgspec.json.Decoder(kind)  # msgspec caches the decoding tables on the type


def prepare_fork(ca: Path) -> None:
    """Initialize state that would otherwise cost memory in each fork. `ca` is any certificate."""
    with suppress(OSError):  # the service will report it
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(ca)  # OpenSSL builds tables

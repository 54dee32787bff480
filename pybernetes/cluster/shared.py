"""Preloads modules and data before the services are forked, so that they share the memory."""

import importlib
import ssl
from contextlib import suppress
from functools import cache
from pathlib import Path

import msgspec

from pybernetes import transport
from pybernetes.component import unused_memory
from pybernetes.component.rpc_pair import Pair, chosen_pair

from . import programs

SERVERS = ("pybernetes-store", "pybernetes-apiserver")
"""They start first, while the others load. Loaded together, they share more pages."""
CLIENTS = tuple(f"pybernetes-{each}" for each in ("scheduler", "controller", "nodeagent", "proxy"))
"""The other programs of every cluster."""


def load(program: str) -> None:
    """Import what a program needs, so that forks of this process need not."""
    _load_servers()
    if program not in SERVERS:
        _load_clients()
        programs.load(program)


def prepare_fork(ca: Path) -> None:
    """Do once what would otherwise cost each fork memory of its own; `ca` is any certificate."""
    with suppress(OSError):  # the service will report it
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(ca)  # OpenSSL builds tables
    unused_memory.fill_gaps()


@cache
def _load_servers() -> None:
    if chosen_pair() is Pair.H2:
        transport.load()
    for program in SERVERS:
        programs.load(program)
    importlib.import_module("pybernetes.schema.scheme").load()
    importlib.import_module("encodings.idna")  # which any host name needs


@cache
def _load_clients() -> None:
    for program in CLIENTS:
        programs.load(program)
    for kind in msgspec.Struct.__subclasses__():
        if hasattr(kind, "resource"):
            msgspec.json.Decoder(kind)  # what it finds out stays with the types

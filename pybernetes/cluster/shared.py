"""Preloads modules and data before the services are forked, so that they share the memory."""

import importlib
import ssl
from functools import cache

import msgspec

from pybernetes import transport
from pybernetes.component.rpc_pair import Pair, chosen_pair

from . import programs

AWAITED = ("pybernetes-store", "pybernetes-apiserver")
"""All others wait for these, so they may as well wait until everything is loaded."""


def prepare(program: str) -> None:
    """Have ready what a program needs, so that forks of this process need not make it."""
    if chosen_pair() is Pair.H2:
        transport.load()
    if program not in AWAITED:
        _prepare_all()
        return
    programs.load(program)
    if program == "pybernetes-apiserver":
        importlib.import_module("pybernetes.schema.scheme").load()


@cache
def _prepare_all() -> None:
    for program in programs.MODULES:
        programs.load(program)
    for kind in msgspec.Struct.__subclasses__():
        if hasattr(kind, "resource"):
            msgspec.json.Decoder(kind)  # what it finds out stays with the types
    importlib.import_module("encodings.idna")  # which any host name needs
    # OpenSSL's tables come last: they fill what loading has left free here and there, and for which
    # each fork would copy hundreds of pages.
    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

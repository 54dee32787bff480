"""Preloads modules and data before the services are forked, so that they share the memory.

Each round of loading after a fork costs 2 to 3 MiB, because it writes to shared pages.
"""

import gc
import importlib
import pkgutil
import ssl
import sys
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import msgspec

from pybernetes import transport
from pybernetes.component import rpc
from pybernetes.component.rpc.transports import Pair, chosen_pair, has_ngh2
from pybernetes.linux import IS_LINUX, unused_memory
from pybernetes.machinery import release_table

from . import programs


def load(names: Iterable[str]) -> None:
    """Import the modules that these programs need, so that forks share them."""
    if not IS_LINUX:  # elsewhere each service runs in a new interpreter, so nothing is shared
        return
    if has_ngh2():
        transport.load()
    if chosen_pair() is Pair.GRPCIO:
        _load_grpcio_modules()
    for program in names:
        programs.load(program)
        if program == "pybernetes-apiserver":
            importlib.import_module("pybernetes.schema.scheme").load()
    release_table.load()  # the differences between the emulated Kubernetes releases
    importlib.import_module("encodings.idna")  # needed to resolve any host name
    for kind in msgspec.Struct.__subclasses__():
        if hasattr(kind, "resource"):  # an API kind, such as Pod
            msgspec.json.Decoder(kind)  # msgspec caches the decoding tables on the type


def _load_grpcio_modules() -> None:
    """Import the modules of the grpcio transport.

    That is safe before a fork: grpcio starts threads only with its first channel or server.
    """
    for module in pkgutil.iter_modules(rpc.__path__):
        if module.name.startswith("grpcio_"):
            importlib.import_module(f"{rpc.__name__}.{module.name}")


def prepare_fork(ca: Path) -> None:
    """Initialize state that would otherwise cost memory in each fork. `ca` is any certificate."""
    with suppress(OSError):  # the service will report it
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(ca)  # OpenSSL builds tables
    unused_memory.fill_heap_holes()


def keep_memory_shared() -> None:
    """Just before a fork, keep the interpreter from writing to memory that the two will share.

    The GC would do so by visiting objects, and the type cache by freeing its thousands of names.
    """
    gc.freeze()
    sys._clear_internal_caches()

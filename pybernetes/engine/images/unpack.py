"""The program that unpacks one image layer, in a process that can see only that layer.

It is started with a bare interpreter, and given a directory, a size limit, and whether to record
the files' owners. It reads a tar archive, possibly compressed, from standard input. On success, it
prints an `UnpackReport` as JSON. Otherwise it prints the error and exits with 1.

A layer is untrusted. `extraction.py` keeps every path inside the directory. As a second defence,
the program first chroots there if the host allows that, and gives up what it does not need.
"""

import json
import os
import resource
import sys
from typing import NamedTuple, TypedDict

from pybernetes.linux import (
    capabilities,
    is_gvisor,
    mounting,  # noqa: F401 (extraction imports it lazily, after `_confine` has disabled imports)
    namespaces,
    users,
)
from pybernetes.primitives.compression import MissingCompression

from .extraction import Extractor
from .layer_reader import LayerError, LayerReader

MEMORY_BYTES_MAX = 1 << 30
"""A memory limit, because tar headers may declare any size."""
KEPT_CAPABILITIES = (
    capabilities.DAC_OVERRIDE,
    capabilities.FOWNER,
    capabilities.FSETID,
    capabilities.MKNOD,
    capabilities.SETFCAP,
)


class UnpackReport(TypedDict):
    digest: str
    """The digest of the input."""
    diff_id: str
    """The digest of the uncompressed archive."""
    size: int
    """The bytes of the uncompressed archive."""
    implied: list[str]
    """The directories that the archive uses, but has no member for."""


class _Confinement(NamedTuple):
    root: str
    """The path of the layer's directory from now on; empty after a chroot."""
    last_ids: users.Ids
    """The highest UID and GID that can own a file in this user namespace."""


def main(directory: str, bytes_max: str, records_owners: str) -> int:
    """Print the report or the error, and return the exit code.

    The arguments come from the command line. `records_owners` is empty for false.
    """
    exit_code = 1
    try:
        report = _unpack(directory, int(bytes_max), records_owners=bool(records_owners))
        output = json.dumps(report)
        exit_code = 0
    except (LayerError, MissingCompression) as error:
        output = str(error)
    except Exception as error:  # tarfile and each decompressor have errors of their own
        output = f"damaged: {str(error) or type(error).__name__}"
    try:
        os.write(sys.stdout.fileno(), output.encode(errors="replace"))
    except BrokenPipeError:  # the caller was killed
        return 1
    return exit_code


def _unpack(directory: str, bytes_max: int, *, records_owners: bool) -> UnpackReport:
    with open(sys.stdin.fileno(), "rb", closefd=False) as source:
        reader = LayerReader(source)  # before `_confine`, which disables imports
        root, last_ids = _confine(directory)
        implied_directories = []
        if reader.open():  # false for an empty layer
            extractor = Extractor(reader, root=root, last_ids=last_ids, bytes_max=bytes_max)
            implied_directories = extractor.extract(records_owners=records_owners)
        reader.read_to_end()  # so that the digests cover all of the input
    return UnpackReport(
        digest=reader.blob.digest(),
        diff_id=reader.uncompressed.digest(),
        size=reader.uncompressed.tell(),
        implied=implied_directories,
    )


def _confine(directory: str) -> _Confinement:
    """Give up the files, memory, imports and capabilities that unpacking does not need."""
    is_sandboxed = is_gvisor()  # gVisor's CAP_SYS_ADMIN is of no use
    # The chroot is tried in a fork first, because this process could not leave the new user
    # namespace again if it failed.
    if namespaces.succeeds(lambda: _chroot(directory)):
        confinement = _chroot(directory)
    else:
        confinement = _Confinement(root=os.path.realpath(directory), last_ids=users.last_ids())
    os.chdir("/")
    os.umask(0)
    resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))
    sys.meta_path.clear()  # an import would run the layer's code
    kept = list(KEPT_CAPABILITIES)
    # Without overlay mounts, containers have a single user, which must own every file.
    can_mount_overlays = capabilities.has(capabilities.SYS_ADMIN) and not is_sandboxed
    if can_mount_overlays:
        kept += [capabilities.SYS_ADMIN, capabilities.CHOWN]
    capabilities.keep_now(kept)
    return confinement


def _chroot(directory: str) -> _Confinement:
    """Make a directory the root, in a user namespace if that is needed. Raises OSError."""
    if os.geteuid() != 0:
        users.enter(0, 0)
    last_ids = users.last_ids()  # while /proc is there
    os.chroot(directory)
    return _Confinement(root="", last_ids=last_ids)

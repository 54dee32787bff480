"""The pause image for Docker pod sandboxes: one program of a few bytes that waits forever.

It is generated here so that a sandbox needs no registry. In a shared PID namespace it is PID 1 and
inherits orphaned processes; it ignores SIGCHLD so that the kernel reaps them.
"""

import hashlib
import io
import struct
import tarfile
from collections.abc import Mapping

import orjson

from pybernetes.formats.platforms import go_architecture

IMAGE = "pybernetes/pause:2"
PROGRAM = "/pause"
_BASE = 0x400000
_HEAD_BYTES = 64 + 56

_CODE = {
    "x86_64": (
        62,
        bytes.fromhex(
            "6a006a006a006a01"  # push 0, 0, 0, 1: SIG_IGN, no flags
            "bf110000004889e631d241ba08000000b80d0000000f05"  # rt_sigaction(SIGCHLD, act, 0, 8)
            "b8220000000f05ebf7"  # pause(); jump back
        ),
    ),
    "aarch64": (
        183,
        struct.pack(
            "<16I",
            *(0xD2800020, 0xA9BE7FE0, 0xA9017FFF),  # store 1, 0, 0, 0: SIG_IGN, no flags
            0xD2800220,
            0x910003E1,
            0xD2800002,
            *(0xD2800103, 0xD28010C8, 0xD4000001),  # rt_sigaction(SIGCHLD, act, 0, 8)
            0xD2800000,
            0xD2800001,
            0xD2800002,
            0xD2800003,
            *(0xD2800928, 0xD4000001, 0x17FFFFFA),  # ppoll(0, 0, 0, 0); branch back
        ),
    ),
}


def executable(machine: str) -> bytes:
    """Return the program as a static ELF file. Raises LookupError for an unknown machine."""
    number, code = _CODE[machine]
    size = _HEAD_BYTES + len(code)
    head = b"\x7fELF" + bytes([2, 1, 1]) + bytes(9)
    head += struct.pack(
        "<HHIQQQIHHHHHH",
        2,
        number,
        1,
        _BASE + _HEAD_BYTES,
        64,
        0,
        0,
        64,
        56,
        1,
        0,
        0,
        0,
    )
    segment = struct.pack("<IIQQQQQQ", 1, 5, 0, _BASE, _BASE, size, size, 0x1000)
    return head + segment + code


def root_file_system(machine: str) -> bytes:
    """Return the image's files as a tar archive."""
    return _tar({PROGRAM.lstrip("/"): executable(machine)})


def archive(machine: str) -> bytes:
    """Return the image for `docker load`.

    Unlike with `docker import`, its ID is always the same, so nodes that start together leave no
    untagged copies.
    """
    layer = root_file_system(machine)
    config = {
        "architecture": go_architecture(machine),
        "os": "linux",
        "created": "1970-01-01T00:00:00Z",
        "config": {"Entrypoint": [PROGRAM]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [IMAGE], "Layers": ["layer.tar"]}]
    documents = {"manifest.json": orjson.dumps(manifest), "config.json": orjson.dumps(config)}
    return _tar({**documents, "layer.tar": layer})


def _tar(files: Mapping[str, bytes]) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            entry.mode = 0o755
            tar.addfile(entry, io.BytesIO(content))
    return packed.getvalue()

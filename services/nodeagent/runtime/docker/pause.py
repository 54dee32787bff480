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
_LOAD_ADDRESS = 0x400000
_ELF_HEADER_BYTES = 64
_PROGRAM_HEADER_BYTES = 56
_HEAD_BYTES = _ELF_HEADER_BYTES + _PROGRAM_HEADER_BYTES
_EM_X86_64 = 62
_EM_AARCH64 = 183

_CODE_BY_ARCHITECTURE = {
    "x86_64": (
        _EM_X86_64,
        bytes.fromhex(
            "6a006a006a006a01"  # push 0, 0, 0, 1: SIG_IGN, no flags
            "bf110000004889e631d241ba08000000b80d0000000f05"  # rt_sigaction(SIGCHLD, act, 0, 8)
            "b8220000000f05ebf7"  # pause(); jump back
        ),
    ),
    "aarch64": (
        _EM_AARCH64,
        struct.pack(
            "<16I",
            # Store the sigaction {1, 0, 0, 0} on the stack: SIG_IGN, no flags.
            0xD2800020,
            0xA9BE7FE0,
            0xA9017FFF,
            # rt_sigaction(SIGCHLD, act, 0, 8)
            0xD2800220,
            0x910003E1,
            0xD2800002,
            0xD2800103,
            0xD28010C8,
            0xD4000001,
            # ppoll(0, 0, 0, 0), then branch back
            0xD2800000,
            0xD2800001,
            0xD2800002,
            0xD2800003,
            0xD2800928,
            0xD4000001,
            0x17FFFFFA,
        ),
    ),
}
"""By architecture, its ELF machine number and the program's machine code."""


def executable(machine: str) -> bytes:
    """Return the program as a static ELF file. Raises LookupError for an unknown machine."""
    elf_machine, code = _CODE_BY_ARCHITECTURE[machine]
    size = _HEAD_BYTES + len(code)
    head = b"\x7fELF" + bytes([2, 1, 1]) + bytes(9)  # 64-bit, little-endian, version 1
    head += struct.pack(
        "<HHIQQQIHHHHHH",
        2,  # e_type: ET_EXEC
        elf_machine,  # e_machine
        1,  # e_version
        _LOAD_ADDRESS + _HEAD_BYTES,  # e_entry
        _ELF_HEADER_BYTES,  # e_phoff
        0,  # e_shoff
        0,  # e_flags
        _ELF_HEADER_BYTES,  # e_ehsize
        _PROGRAM_HEADER_BYTES,  # e_phentsize
        1,  # e_phnum
        0,  # e_shentsize
        0,  # e_shnum
        0,  # e_shstrndx
    )
    segment = struct.pack(
        "<IIQQQQQQ",
        1,  # p_type: PT_LOAD
        5,  # p_flags: readable and executable
        0,  # p_offset
        _LOAD_ADDRESS,  # p_vaddr
        _LOAD_ADDRESS,  # p_paddr
        size,  # p_filesz
        size,  # p_memsz
        0x1000,  # p_align
    )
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

"""The instructions of a seccomp filter, in classic BPF. Source: seccomp(2)."""

import struct

# Operations
LOAD_WORD = 0x20
JUMP_IF_EQUAL = 0x15
JUMP_IF_GREATER = 0x25
JUMP_IF_AT_LEAST = 0x35
RETURN = 0x06

# Offsets in struct seccomp_data
NUMBER_OFFSET = 0
ARCHITECTURE_OFFSET = 4
ARGUMENTS_OFFSET = 16


def instruction(operation: int, value: int, *, skip_if: int = 0, skip_unless: int = 0) -> bytes:
    """Encode a struct sock_filter. A jump skips instructions if, or unless, its test holds."""
    return struct.pack("HBBI", operation, skip_if, skip_unless, value)

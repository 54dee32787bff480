"""The subset of the DNS wire format that a small authoritative server needs.

Names are kept in lower case (RFC 4343) and in wire form: each label follows a byte with its length,
and a zero byte ends the name. The question is echoed in its original case, for resolvers that
randomize case against spoofing (0x20).

Source: RFC 1035 (messages), RFC 6891 (EDNS), RFC 2782 (SRV).
"""

import struct
from collections.abc import Sequence

from pybernetes.primitives.dataclass import dataclass

# Record types, and the only class.
A = 1
NS = 2
CNAME = 5
SOA = 6
PTR = 12
MX = 15
TXT = 16
AAAA = 28
SRV = 33
OPT = 41
IXFR = 251
AXFR = 252
CLASS_IN = 1

# Response codes.
NO_ERROR, FORMAT_ERROR, SERVER_FAILURE, NAME_ERROR, NOT_IMPLEMENTED, REFUSED = range(6)
BAD_VERSION = 16

# Bits of the header's flags, which are its bytes 2 and 3; bytes 0 and 1 are the message's ID.
RESPONSE = 0x8000
OPCODE = 0x7800
AUTHORITATIVE = 0x0400
TRUNCATED = 0x0200
RECURSION_DESIRED = 0x0100
RECURSION_AVAILABLE = 0x0080
CHECKING_DISABLED = 0x0010
RESPONSE_CODE = 0x000F
DNSSEC_OK = 0x8000  # this one is in the flags of EDNS

IPV4_BYTES = 4
HEADER_BYTES = 12
TYPE_AND_CLASS_BYTES = 4
UDP_BYTES_MIN = 512
"""The UDP size that every resolver accepts. Source: RFC 1035, 4.2.1."""

UDP_BYTES_MAX = 1232
"""Maximum UDP response size, which avoids fragmentation. Source: DNS flag day 2020."""

TCP_BYTES_MAX = 65_535
LABEL_BYTES_MAX = 63
NAME_BYTES_MAX = 255
JUMPS_MAX = 32
"""The allowance for compression pointers in `decode_name`, which must not follow a loop."""

OWNER_IS_QUESTION = b"\xc0\x0c"
"""A compression pointer to offset 12, the question's name, for use as the name of a record."""

RECORD_HEAD = struct.Struct(">HHIH")
"""The fixed fields between a record's owner name and its RDATA: type, class, TTL, length."""
_OPT = struct.Struct(">BHHBBHH")
"""The EDNS OPT record: owner, type, UDP size, extended RCODE, version, flags, length."""
_OPT_START = b"\0" + OPT.to_bytes(2)
_POINTER = 0xC0
"""In a label's length byte, these bits mark a pointer to the rest of the name (compression)."""
_NAMES_IN_DATA = {NS: (0, 1), CNAME: (0, 1), PTR: (0, 1), SOA: (0, 2), MX: (2, 1), SRV: (6, 1)}
"""By record type: the offset in the RDATA at which its names start, and how many there are.

For example, an MX record has two bytes of preference, and then one name.
"""


class Malformed(ValueError):
    """The data is not a valid DNS message."""


@dataclass(frozen=True, slots=True)
class Query:
    """A parsed DNS query with one question."""

    ident: bytes
    flags: int
    question: bytes
    """Name, type and class as they were sent."""
    name: bytes
    """The name in lower case."""
    qtype: int
    qclass: int
    by_tcp: bool
    bytes_max: int
    """The size limit of the response."""
    edns_version: int | None = None
    """The EDNS version; None if the query does not use EDNS."""
    edns_flags: int = 0


@dataclass(frozen=True, slots=True)
class Record:
    """One record of a message that was parsed."""

    name: bytes
    rtype: int
    ttl_s: int
    data: bytes
    """The RDATA, with names decompressed."""


@dataclass(frozen=True, slots=True)
class Header:
    """The header fields of a response."""

    code: int
    is_truncated: bool


def encode_name(name: str) -> bytes:
    """Return `a.b.c` in lower-case wire form. Raises ValueError for an invalid name."""
    labels = [label.encode("ascii") for label in name.rstrip(".").lower().split(".") if name]
    if any(not 0 < len(label) <= LABEL_BYTES_MAX for label in labels):
        raise ValueError(f"not a domain name: {name!r}")
    wire = b"".join(bytes((len(label),)) + label for label in labels) + b"\0"
    if len(wire) > NAME_BYTES_MAX:
        raise ValueError(f"domain name is too long: {name!r}")
    return wire


def labels_of(name: bytes) -> list[str]:
    """Split a name in wire form."""
    labels = []
    offset = 0
    text = name.decode("latin-1")
    while length := name[offset]:
        labels.append(text[offset + 1 : offset + 1 + length])
        offset += 1 + length
    return labels


def parent_of(name: bytes) -> bytes:
    """Return a wire name without its first label."""
    return name[1 + name[0] :]


def record(rtype: int, ttl_s: int, data: bytes) -> bytes:
    """Return a resource record without the owner name that comes first."""
    return RECORD_HEAD.pack(rtype, CLASS_IN, ttl_s, len(data)) + data


def parse_query(message: bytes, *, by_tcp: bool) -> Query:
    """Parse one question. Raises Malformed, also for a response."""
    if len(message) < HEADER_BYTES:
        raise Malformed("message shorter than a DNS header")
    # After the ID come the flags, and the counts of questions, answers, authority records and
    # additional records.
    flags, question_count, _, _, additional_count = struct.unpack_from(">2x5H", message)
    if flags & RESPONSE:
        raise Malformed("a response, not a query")
    if question_count != 1:
        raise Malformed("expected exactly one question")
    name, end = decode_name(message, HEADER_BYTES)
    if end != HEADER_BYTES + len(name):
        raise Malformed("the first name cannot be compressed")
    if end + TYPE_AND_CLASS_BYTES > len(message):
        raise Malformed("no type and class")
    qtype, qclass = struct.unpack_from(">HH", message, end)
    end += TYPE_AND_CLASS_BYTES
    udp_bytes = 0
    version = None
    edns_flags = 0
    if additional_count and message.startswith(_OPT_START, end):
        if len(message) < end + _OPT.size:
            raise Malformed("truncated OPT record")
        _, _, udp_bytes, _, version, edns_flags, _ = _OPT.unpack_from(message, end)
    return Query(
        ident=message[:2],
        flags=flags,
        question=message[HEADER_BYTES:end],
        name=name.lower(),
        qtype=qtype,
        qclass=qclass,
        by_tcp=by_tcp,
        bytes_max=TCP_BYTES_MAX if by_tcp else max(UDP_BYTES_MIN, min(udp_bytes, UDP_BYTES_MAX)),
        edns_version=version,
        edns_flags=edns_flags,
    )


def parse_header(message: bytes) -> Header:
    """Parse the header of a response. Raises Malformed."""
    if len(message) < HEADER_BYTES:
        raise Malformed("message shorter than a DNS header")
    flags = int.from_bytes(message[2:4])
    return Header(code=flags & RESPONSE_CODE, is_truncated=bool(flags & TRUNCATED))


def responds_to(query: bytes, message: bytes) -> bool:
    """Return whether a message is a response with the query's ID."""
    # Byte 2 is the upper byte of the flags.
    is_response = len(message) >= HEADER_BYTES and bool(message[2] << 8 & RESPONSE)
    return is_response and message[:2] == query[:2]


def parse_answers(message: bytes) -> list[Record]:
    """Return the answer section of a response. Raises Malformed."""
    try:
        question_count, answer_count = struct.unpack_from(
            ">4xHH", message
        )  # skips the ID and the flags
        offset = HEADER_BYTES
        for _ in range(question_count):
            _, name_end = decode_name(message, offset)
            offset = name_end + TYPE_AND_CLASS_BYTES
        records = []
        for _ in range(answer_count):
            name, offset = decode_name(message, offset)
            rtype, _, ttl_s, length = RECORD_HEAD.unpack_from(message, offset)
            offset += RECORD_HEAD.size
            if offset + length > len(message):
                raise Malformed("truncated record")
            data = _decompress_data(message, rtype, offset, offset + length)
            records.append(Record(name.lower(), rtype, ttl_s, data))
            offset += length
    except struct.error as error:
        raise Malformed(str(error)) from error
    return records


def decode_name(message: bytes, offset: int) -> tuple[bytes, int]:
    """Return the name at `offset` without compression, and where it ends. Raises Malformed."""
    wire = bytearray()
    after_pointer = 0  # where the message continues after the first pointer; 0 without one
    # Each step reads a pointer or a label. The limit allows for 126 labels besides the pointers.
    for _ in range(JUMPS_MAX + LABEL_BYTES_MAX * 2):
        if offset >= len(message):
            break
        length = message[offset]
        if length & _POINTER == _POINTER:
            if offset + 1 >= len(message):
                break
            after_pointer = after_pointer or offset + 2
            # The other 14 bits of a pointer's two bytes are the offset of the rest of the name.
            offset = (length & ~_POINTER) << 8 | message[offset + 1]
            continue
        if length > LABEL_BYTES_MAX:
            break
        wire += message[offset : offset + 1 + length]
        offset += 1 + length
        if len(wire) > NAME_BYTES_MAX:
            break
        if not length:
            return bytes(wire), after_pointer or offset
    raise Malformed("bad name")


def build_query(ident: bytes, name: bytes, qtype: int) -> bytes:
    """Return a query to a resolver, recursion desired, with EDNS."""
    counts = (1, 0, 0, 1)  # one question, and one additional record for EDNS
    header = ident + struct.pack(">5H", RECURSION_DESIRED, *counts)
    return header + name + struct.pack(">HH", qtype, CLASS_IN) + _opt_record(NO_ERROR, 0)


def build_answer(
    query: Query,
    code: int,
    flags: int = 0,
    answers: Sequence[bytes] = (),
    authority: Sequence[bytes] = (),
    additional: Sequence[bytes] = (),
) -> bytes:
    """Return the response to `query`.

    If it is too long, it has the TRUNCATED flag. It still has as many answers as fit, because some
    clients, such as musl before 1.2.4, do not retry over TCP. If only the additional records do not
    fit, they are left out and the flag is not set.
    """
    edns = [] if query.edns_version is None else [_opt_record(code, query.edns_flags & DNSSEC_OK)]
    flags |= RESPONSE | RECURSION_AVAILABLE | (code & RESPONSE_CODE)
    flags |= query.flags & (OPCODE | RECURSION_DESIRED | CHECKING_DISABLED)
    room_bytes = query.bytes_max - HEADER_BYTES - len(query.question) - _OPT.size * len(edns)
    for count, encoded_record in enumerate((*answers, *authority)):
        room_bytes -= len(encoded_record)
        if room_bytes < 0:
            flags |= TRUNCATED
            answers = answers[:count]
            authority = ()
            break
    if sum(map(len, additional)) > room_bytes:
        additional = ()
    counts = (1, len(answers), len(authority), len(additional) + len(edns))
    header = query.ident + struct.pack(">5H", flags, *counts)
    return b"".join((header, query.question, *answers, *authority, *additional, *edns))


def build_error(message: bytes, code: int) -> bytes | None:
    """Return an error response to an unparsable message, or None if it must be dropped."""
    query_flags = int.from_bytes(message[2:4])
    if len(message) < HEADER_BYTES or query_flags & RESPONSE:
        return None
    flags = RESPONSE | RECURSION_AVAILABLE | code | (query_flags & (OPCODE | RECURSION_DESIRED))
    return message[:2] + struct.pack(">5H", flags, 0, 0, 0, 0)


def _opt_record(code: int, flags: int) -> bytes:
    """Return an EDNS record, which carries the upper bits of the response code."""
    return _OPT.pack(0, OPT, UDP_BYTES_MAX, code >> 4, 0, flags, 0)


def _decompress_data(message: bytes, rtype: int, start: int, end: int) -> bytes:
    """Return a record's data without compression pointers. Raises Malformed."""
    names_offset, name_count = _NAMES_IN_DATA.get(rtype, (0, 0))
    data = message[start : start + names_offset]
    position = start + names_offset
    for _ in range(name_count):
        name, position = decode_name(message, position)
        data += name
    return data + message[position:end]

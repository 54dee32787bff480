"""Decides how cluster DNS handles a query: respond with given bytes, or ask an upstream server.

`dns/server.py` calls `decide`.
"""

from pybernetes.primitives.dataclass import dataclass

from . import wire
from .wire import Query
from .zone import HOST_WIRE_NAMES, Missing, Target, Zone

ALIASES_MAX = 8
"""Maximum length of a chain of ExternalName Services; a longer one is treated as a loop."""

RESPONSES_MAX = 20_000
"""Maximum number of cached responses, about 5 MiB; the same as in CoreDNS."""

SELF_ONLY_PREFIXES = (bytes([0]), bytes([127]))
"""The first bytes of 0.0.0.0/8 and 127.0.0.0/8, at which a pod would only reach itself."""


@dataclass(frozen=True, slots=True)
class Forward:
    """The name is outside the cluster zone: forward the query unchanged."""

    query: Query


@dataclass(frozen=True, slots=True)
class Chase:
    """A CNAME or a rewrite leads to an external name, whose records must be resolved upstream."""

    query: Query
    records: tuple[bytes, ...]
    """The CNAME records that have led to the target."""
    target: bytes
    owner: bytes
    """The name that the target's records get in the response."""
    forwarded_as: bytes
    """The name that selects the upstream servers."""
    fallback: bytes = b""
    """The response to send unless an upstream server promptly gives an address."""


Verdict = bytes | Forward | Chase | None


def decide(zone: Zone, message: bytes, *, by_tcp: bool, rotation: int) -> Verdict:
    """Return a response, a `Forward` or `Chase` to ask upstream, or None to drop the message.

    If a name has several addresses, the response starts at the one with the index `rotation`,
    modulo their number. A small UDP response that does not depend on `rotation` is also stored in
    `zone.responses`, where the server looks before it calls this function.
    """
    try:
        query = wire.parse_query(message, by_tcp=by_tcp)
    except wire.Malformed:
        return wire.build_error(message, wire.FORMAT_ERROR)
    code = _error_code(zone, query)
    if code != wire.NO_ERROR:
        return wire.build_answer(query, code)
    verdict, rotates = _resolve(zone, query, rotation)
    if by_tcp or rotates or not isinstance(verdict, bytes):
        return verdict
    if max(len(message), len(verdict)) <= wire.UDP_BYTES_MIN:
        if len(zone.responses) >= RESPONSES_MAX:
            zone.responses.clear()
        # The first two bytes are the query's ID, which differs each time.
        zone.responses[message[2:]] = verdict[2:]
    return verdict


def chase_response(chase: Chase, response: bytes) -> bytes:
    """Combine the CNAME records with the upstream response for their target.

    The response code is that of the last name (RFC 6604), and the truncation flag is passed on.
    Raises wire.Malformed.
    """
    header = wire.parse_header(response)
    record_types = (chase.query.qtype, wire.CNAME)
    records = [record for record in wire.parse_answers(response) if record.rtype in record_types]
    if chase.fallback and not any(map(_is_usable_address, records)):
        return chase.fallback
    upstream_records = [
        (chase.owner if record.name == chase.target else record.name)
        + wire.record(record.rtype, record.ttl_s, record.data)
        for record in records
    ]
    flags = wire.AUTHORITATIVE | (wire.TRUNCATED if header.is_truncated else 0)
    return wire.build_answer(chase.query, header.code, flags, [*chase.records, *upstream_records])


def _is_usable_address(record: wire.Record) -> bool:
    return record.rtype == wire.A and not record.data.startswith(SELF_ONLY_PREFIXES)


def _error_code(zone: Zone, query: Query) -> int:
    """Return the response code for a query that cannot be answered, or else NO_ERROR."""
    if query.edns_version:
        return wire.BAD_VERSION
    if query.flags & wire.OPCODE:  # a standard query has the opcode 0
        return wire.NOT_IMPLEMENTED
    if query.qclass != wire.CLASS_IN or query.qtype in (wire.AXFR, wire.IXFR):
        return wire.REFUSED
    # The zone's serial is 0 until the Services have been loaded.
    return wire.NO_ERROR if zone.serial else wire.SERVER_FAILURE


def _resolve(zone: Zone, query: Query, rotation: int) -> tuple[Verdict, bool]:
    """Follow CNAMEs through the zone; also return whether the result depends on `rotation`."""
    cname_records: list[bytes] = []
    name = query.name
    owner = wire.OWNER_IS_QUESTION  # a compression pointer to the name in the question
    for _ in range(ALIASES_MAX):
        try:
            target = zone.target_of(name) if zone.target_of else Target(name, name, {})
        except ValueError:  # a rewrite has made an invalid name
            break
        record_sets = target.records or zone.lookup(target.name)
        if record_sets is Missing.OUTSIDE:
            if not cname_records and target.name == name:
                return Forward(query), False
            chase = Chase(query, tuple(cname_records), target.name, owner, target.forwarded_as)
            return chase, False
        if record_sets is Missing.NO_NAME:
            return _negative_response(zone, query, wire.NAME_ERROR, cname_records), False
        if answer := record_sets.get(query.qtype):
            rotates = len(answer.records) > 1 and query.qtype in (wire.A, wire.AAAA)
            # Clients take the first address, so rotating the list spreads their load.
            first = rotation % len(answer.records) if rotates else 0
            records = [owner + record for record in answer.records[first:] + answer.records[:first]]
            response = wire.build_answer(
                query,
                wire.NO_ERROR,
                wire.AUTHORITATIVE,
                cname_records + records,
                additional=answer.additional,
            )
            if target.name in HOST_WIRE_NAMES and not target.records:
                # The name is one for the user's machine, such as host.docker.internal. In the VM of
                # Docker Desktop only the upstream resolver knows that address, so ask it first.
                docker_host = HOST_WIRE_NAMES[0]
                chase = Chase(
                    query,
                    tuple(cname_records),
                    target=docker_host,
                    owner=owner,
                    forwarded_as=docker_host,
                    fallback=response,
                )
                return chase, False
            return response, rotates
        if wire.CNAME not in record_sets:
            return _negative_response(zone, query, wire.NO_ERROR, cname_records), False
        (alias,) = record_sets[wire.CNAME].records
        cname_records.append(owner + alias)
        name = alias[wire.RECORD_HEAD.size :]  # a CNAME's data is the next name
        owner = name
    return wire.build_answer(query, wire.SERVER_FAILURE), False


def _negative_response(zone: Zone, query: Query, code: int, aliases: list[bytes]) -> bytes:
    return wire.build_answer(query, code, wire.AUTHORITATIVE, aliases, (zone.soa,))

"""Checks that the other end of a new connection is a member of this cluster.

Its first message must be a Hello with our protocol, our cluster and the ID of a known peer. With
TLS, its certificate must also have that peer's name as a common name.
"""

import asyncio
from collections.abc import Mapping

from ..core.members import Member
from .messages import Hello, Message


class NotAMember(Exception):
    """The remote end is not a member of this cluster."""


def verify_hello(
    greeting: Message | None,
    writer: asyncio.StreamWriter,
    *,
    own_hello: Hello,
    peers: Mapping[str, Member],
    dialed: str | None,
    uses_tls: bool,
) -> str:
    """Return the ID of the peer that sent this first message, or raise NotAMember.

    `dialed` is the peer that we meant to reach, or None for an inbound connection.
    """
    if not isinstance(greeting, Hello):
        raise NotAMember("it did not say hello")
    if greeting.protocol != own_hello.protocol:
        raise NotAMember(f"it speaks protocol {greeting.protocol}, we {own_hello.protocol}")
    if greeting.cluster != own_hello.cluster:
        raise NotAMember(
            f"{greeting.name} was started with another --initial-cluster: it is of cluster"
            f" {greeting.cluster:x}, we are of {own_hello.cluster:x}"
        )
    member = peers.get(greeting.id)
    if member is None or (dialed and greeting.id != dialed):
        raise NotAMember(f"it says that it is {greeting.name!r}, {greeting.id}")
    certificate = writer.get_extra_info("peercert")
    name = member.name or greeting.name
    if uses_tls and name not in _common_names(certificate):
        raise NotAMember(f"its certificate is not that of {name!r}")
    return greeting.id


def _common_names(certificate: Mapping[str, object] | None) -> set[str]:
    """Return the common names of a certificate, as the ssl module parses it."""
    subject = (certificate or {}).get("subject", ())
    assert isinstance(subject, tuple)
    return {value for part in subject for key, value in part if key == "commonName"}

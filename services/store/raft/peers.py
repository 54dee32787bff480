"""The connections between the store's Raft members: one per pair, dialed by the higher ID.

Both ends first send a Hello with their cluster and ID, and then exchange Raft messages. With TLS, a
peer is authenticated by its certificate. A removed member is notified and disconnected. A
connection whose peer stops reading is aborted; Raft recovers the lost messages.

A member's own list of members may be out of date, so it also asks its peers for theirs. The members
that it learns of in this way are called *discovered*.

A connection begins in `_redial` (outbound) or `start` (inbound). Either way `_serve` runs it: it
checks the Hello, registers the connection, and passes each message to `_receive`.
"""

import asyncio
import ssl
from collections.abc import Callable, Mapping
from contextlib import suppress
from itertools import chain
from typing import Protocol

from pybernetes.component.tls import TlsFiles
from pybernetes.logs import get_logger
from pybernetes.tasks import until_tick_s
from pybernetes.transport.anonymous import AnonymousConnections
from pybernetes.transport.ca_bundles import CHECK_S
from pybernetes.transport.listener import Listener as SocketServer
from pybernetes.transport.listener import listen as listen_on
from pybernetes.transport.tcp import end_when_unacknowledged

from ..core.members import Member, address
from . import messages
from .handshake import NotAMember, verify_hello
from .member_query import fetch_members
from .messages import (
    Ack,
    Append,
    Frames,
    HeartbeatAck,
    Hello,
    MalformedFrame,
    MembersRequest,
    MembersResponse,
    Message,
    Propose,
    Refused,
    Removed,
)
from .peer_streams import (
    CONNECT_S,
    ConnectionLost,
    read_messages,
    send_and_close,
    tls_contexts,
    write_message,
)

MEMBERS_POLL_S = 2.0
"""Interval at which a member without a leader requests the member list."""

REDIAL_S = 0.1
"""Interval between reconnection attempts; far shorter than an election timeout."""

ACK_TIMEOUT_S = 3
"""A connection is closed after this long without a TCP ACK, or with a full receive window.

Otherwise a vanished peer would count as connected, and TCP's backoff would outlast a partition by
minutes.
"""

OVERLAP_S = 1.0
"""A replaced connection is read this much longer, so that no forwarded write is lost."""

UNSENT_BYTES_MAX = 64 << 20
"""Maximum send buffer per peer; beyond it the peer is disconnected and catches up later."""

log = get_logger("peers")


class Listener(Protocol):
    """Receives peer events. An exception in a callback is fatal to the process."""

    def on_connected(self, peer: str) -> None:
        """Handle a new connection to a peer."""

    def on_disconnected(self, peer: str) -> None:
        """Handle a lost connection; messages in flight may be lost."""

    def on_message(self, peer: str, message: Message) -> None:
        """Handle a peer's message."""

    def on_removed(self) -> None:
        """Handle a peer's report that this member has been removed."""


class Peers:
    """Connections to the other members, keyed by Raft name: the member's ID in hexadecimal."""

    def __init__(self, id: str, name: str, cluster: int, tls: TlsFiles | None) -> None:
        self.accepts: Callable[[Message], bool] = lambda message: True
        """A filter that the replica sets; incoming messages that it rejects are dropped."""
        self.configured: Mapping[str, str] = {}
        """The addresses in --initial-cluster, by member name. The replica sets them."""
        self._id = id
        self._hello = Hello(messages.PROTOCOL, cluster, id, name)
        self._tls = tls
        self._server_tls, self._client_tls = tls_contexts(tls)
        self._members: tuple[Member, ...] = ()  # according to the local Raft state
        self._discovered: dict[int, Member] = {}  # according to peers, by ID
        self._last_raft_traffic_s = float("-inf")  # when replication last worked
        self._removed_ids: Callable[[], tuple[int, ...]] = lambda: ()
        self._peers: dict[str, Member] = {}  # members of both kinds, except this one
        self._dialers: dict[str, asyncio.Task[None]] = {}
        self._writers: dict[str, asyncio.StreamWriter] = {}  # each peer's current connection
        self._listener: Listener | None = None
        self._tasks: asyncio.TaskGroup | None = None

    def set_members(self, members: tuple[Member, ...]) -> None:
        """Set the members from the local Raft state."""
        self._members = members
        self._update_peers()

    def add_discovered(self, members: tuple[Member, ...]) -> None:
        """Also connect to these members, as reported by a peer, until they are known to be removed.

        A member that is far behind in the log has an old list of members. The current ones, which
        could send it the rest of the log, may all be missing from that list.
        """
        self._discovered = {**self._discovered, **{member.id: member for member in members}}
        self._update_peers()

    def _update_peers(self) -> None:
        """Recompute the peers from the known and discovered members, and adjust the connections."""
        removed = self._removed_ids()
        self._discovered = {
            id: member for id, member in self._discovered.items() if id not in removed
        }
        merged = {**self._discovered, **{member.id: member for member in self._members}}
        self._peers = {f"{id:x}": member for id, member in merged.items() if f"{id:x}" != self._id}
        for peer in [peer for peer in self._writers if peer not in self._peers]:
            self._writers[peer].transport.abort()
        self._update_dialers()

    def _update_dialers(self) -> None:
        """Start or cancel dial tasks so that every peer with a lower ID has one."""
        if self._tasks is None:  # `start` has not run yet
            return
        for peer in [peer for peer in self._dialers if peer not in self._peers]:
            self._dialers.pop(peer).cancel()
        for peer in self._peers:
            if self._id > peer and peer not in self._dialers:
                self._dialers[peer] = self._tasks.create_task(self._run_dialer(peer))

    def _addresses(self, member: Member) -> list[str]:
        """Return a member's possible addresses; the local state may be stale while catching up."""
        reported = address(self._discovered.get(member.id, member))
        configured = self.configured.get(member.name, reported)
        return list(dict.fromkeys([address(member), reported, configured]))

    async def start(
        self,
        listen: str,
        listener: Listener,
        tasks: asyncio.TaskGroup,
        removed: Callable[[], tuple[int, ...]],
    ) -> Callable[[], None]:
        """Start listening and dialing; return a function that closes the listening socket."""
        self._listener = listener
        self._removed_ids = removed
        self._tasks = tasks

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            tasks.create_task(self._serve(reader, writer, dialed=None))

        def protocol() -> asyncio.Protocol:
            return asyncio.StreamReaderProtocol(asyncio.StreamReader(), accept)

        try:
            if self._server_tls is None:
                host, _, port = listen.rpartition(":")
                server: SocketServer = await asyncio.start_server(
                    accept, host.strip("[]"), int(port)
                )
            else:
                server = await listen_on(listen, protocol, self._server_tls, AnonymousConnections())
                await server.start_serving()
        except OSError as error:
            raise OSError(f"cannot listen on {listen}: {error.strerror or error}") from error
        self._update_dialers()
        tasks.create_task(self._poll_members())
        return server.close

    async def _poll_members(self) -> None:
        """While there is no Raft traffic, poll the peers for the member list.

        This discovers unknown members, and this member's own removal, after which no peer dials it.
        """
        assert self._listener is not None
        while True:
            await asyncio.sleep(until_tick_s(MEMBERS_POLL_S))  # until the period's next multiple
            if asyncio.get_running_loop().time() - self._last_raft_traffic_s < MEMBERS_POLL_S:
                continue
            for writer in self._writers.values():
                write_message(writer, self._hello)  # a write detects a dead peer
            addresses = chain.from_iterable(map(self._addresses, self._peers.values()))
            for peer_address in dict.fromkeys(addresses):
                response = await fetch_members((peer_address,), self._tls)
                if response is not None and self._merge_members(response):
                    return  # this member has been removed

    def send(self, peer: str, message: Message) -> bool:
        """Send if connected, and return whether the peer was connected.

        Delivery is not guaranteed.
        """
        writer = self._writers.get(peer)
        if writer is None or writer.is_closing():
            return False
        if writer.transport.get_write_buffer_size() > UNSENT_BYTES_MAX:
            log.warning("peer takes nothing in; cutting it off", peer=peer)
            writer.transport.abort()
            return False
        write_message(writer, message)
        return True

    def is_connected(self, peer: str) -> bool:
        """Return whether there is a connection to a peer."""
        return peer in self._writers

    async def _run_dialer(self, peer: str) -> None:
        async with asyncio.TaskGroup() as connections:
            await self._redial(peer, connections)

    async def _redial(self, peer: str, connections: asyncio.TaskGroup) -> None:
        """Keep a connection to a peer open, trying its addresses in turn, until cancelled."""
        loop = asyncio.get_running_loop()
        failures = 0
        while True:
            addresses = self._addresses(self._peers[peer])
            host, _, port = addresses[failures % len(addresses)].rpartition(":")
            tls_files_version = self._client_tls and self._client_tls.version()
            try:
                async with asyncio.timeout(CONNECT_S):
                    reader, writer = await asyncio.open_connection(
                        host.strip("[]"), int(port), ssl=self._client_tls
                    )
            except (OSError, TimeoutError) as error:
                log.debug("peer does not answer", peer=peer, error=str(error))
                failures += 1
            else:
                connection = connections.create_task(self._serve(reader, writer, peer))
                if await self._wait_for_tls_change(connection, tls_files_version):
                    # Dial again with the new certificate. The old connection serves meanwhile.
                    loop.call_later(CONNECT_S + OVERLAP_S, writer.transport.abort)
                elif not connection.result():  # the expected member was not at this address
                    failures += 1
            await asyncio.sleep(REDIAL_S)

    async def _wait_for_tls_change(
        self, connection: asyncio.Task[bool], tls_files_version: object
    ) -> bool:
        """Wait until a connection ends (return False) or the TLS files change (return True)."""
        tls = self._client_tls
        while not connection.done() and tls_files_version == (tls and tls.version()):
            await asyncio.wait([connection], timeout=CHECK_S if tls else None)
        return not connection.done()

    async def _serve(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, dialed: str | None
    ) -> bool:
        """Serve a connection until it ends; return whether the peer was a member.

        `dialed` is the peer that we meant to reach, or None for an inbound connection.
        """
        peer = None
        try:
            end_when_unacknowledged(writer.transport, ACK_TIMEOUT_S, probes=True)
            write_message(writer, self._hello)
            frames = Frames()
            async with asyncio.timeout(CONNECT_S):
                received = await read_messages(reader, frames)
            greeting = received[0] if received else None
            response = self._non_member_response(greeting)
            if response is not None:
                await send_and_close(writer, response)
                return False
            if dialed is None and isinstance(greeting, Hello) and greeting.id not in self._peers:
                await self._query_unknown_peer(greeting, reader, writer, frames)
            peer = verify_hello(
                greeting,
                writer,
                own_hello=self._hello,
                peers=self._peers,
                dialed=dialed,
                uses_tls=self._server_tls is not None,
            )
            self._register(peer, writer)
            for message in received[1:]:
                self._receive(peer, writer, message)
            while received := await read_messages(reader, frames):
                for message in received:
                    self._receive(peer, writer, message)
        except (ConnectionLost, TimeoutError, MalformedFrame, NotAMember) as error:
            log.info("peer connection ended", peer=peer or dialed or "unknown", reason=str(error))
        finally:
            if peer is not None:
                self._unregister(peer, writer)
            writer.transport.abort()
            with suppress(OSError, ssl.SSLError):
                await writer.wait_closed()
        return peer is not None

    async def _query_unknown_peer(
        self,
        hello: Hello,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        frames: Frames,
    ) -> None:
        """Request the member list from an unknown inbound peer of the same cluster.

        The peer may be a new member: the members that we know may all have left before they sent
        us the log entry that added it.
        """
        if (hello.protocol, hello.cluster) != (self._hello.protocol, self._hello.cluster):
            return
        write_message(writer, MembersRequest(messages.PROTOCOL))
        async with asyncio.timeout(CONNECT_S):
            while received := await read_messages(reader, frames):
                for response in received:
                    if isinstance(response, MembersResponse):
                        self._merge_members(response)
                        # End this connection. The peer dials again, and is then known if it is a
                        # member.
                        raise NotAMember("it has told us who belongs to us")

    def _merge_members(self, response: MembersResponse) -> bool:
        """Merge a peer's member list; return whether this member has been removed."""
        if response.cluster != self._hello.cluster:
            return False
        if int(self._id, 16) in response.removed:
            assert self._listener is not None
            self._listener.on_removed()
            return True
        if any(self._id == f"{member.id:x}" for member in response.members):
            self.add_discovered(response.members)
        return False

    def _non_member_response(self, greeting: Message | None) -> Message | None:
        """Return the reply to a caller that only wants the member list, or has been removed.

        The connection ends after that reply. None means that the handshake goes on.
        """
        if isinstance(greeting, MembersRequest):
            return self._members_response()
        if isinstance(greeting, Hello) and greeting.cluster == self._hello.cluster:
            is_hex = greeting.id and set(greeting.id) <= set("0123456789abcdef")
            if (
                is_hex
                and greeting.id not in self._peers
                and int(greeting.id, 16) in self._removed_ids()
            ):
                return Removed()
        return None

    def _members_response(self) -> MembersResponse:
        return MembersResponse(self._hello.cluster, self._members, self._removed_ids())

    def _register(self, peer: str, writer: asyncio.StreamWriter) -> None:
        """Make a connection the current one for a peer, replacing any earlier one."""
        assert self._listener is not None
        previous = self._writers.pop(peer, None)
        if previous is not None:
            asyncio.get_running_loop().call_later(OVERLAP_S, previous.transport.abort)
            self._listener.on_disconnected(peer)
        self._writers[peer] = writer
        log.info("peer connected", peer=peer)
        self._listener.on_connected(peer)

    def _unregister(self, peer: str, writer: asyncio.StreamWriter) -> None:
        assert self._listener is not None
        if self._writers.get(peer) is writer:
            del self._writers[peer]
            log.info("peer disconnected", peer=peer)
            self._listener.on_disconnected(peer)

    def _receive(self, peer: str, writer: asyncio.StreamWriter, message: Message) -> None:
        """Handle a message about membership here, and pass any other on to the listener."""
        assert self._listener is not None
        if isinstance(message, Removed):
            self._listener.on_removed()
        elif isinstance(message, MembersRequest):
            write_message(writer, self._members_response())
        else:
            is_current_connection = self._writers.get(peer) is writer
            # A replaced connection still delivers proposals and refusals. Raft resends the rest.
            is_deliverable = is_current_connection or (
                isinstance(message, Propose | Refused) and peer in self._writers
            )
            if not is_deliverable:
                return
            is_successful_ack = isinstance(message, Ack) and message.is_success
            if is_successful_ack or isinstance(message, Append | HeartbeatAck):
                self._last_raft_traffic_s = asyncio.get_running_loop().time()
            if self.accepts(message):
                self._listener.on_message(peer, message)

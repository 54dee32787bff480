import select
import socket
from collections.abc import Iterator

import pytest

from pybernetes.services.proxy.dns.datagram_batch import DatagramBatch
from pybernetes.services.proxy.relay.datagrams import DATAGRAMS_MAX
from pybernetes.services.proxy.relay.sockets import datagram_socket

WAIT_S = 30.0
UNSENDABLE = bytes(65_535)


class Server:
    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock
        self.batch = DatagramBatch(sock)

    def exchange(self, replies: dict[bytes, bytes | None], count: int) -> list[tuple[str, int]]:
        """Reply to `count` datagrams; return their senders."""
        senders: list[tuple[str, int]] = []
        while len(senders) < count:
            assert select.select([self.sock], [], [], WAIT_S)[0]
            datagrams = self.batch.receive()
            senders += map(self.batch.sender, range(len(datagrams)))
            self.batch.reply([replies[each] for each in datagrams])
        return senders


@pytest.fixture
def server() -> Iterator[Server]:
    with datagram_socket("127.0.0.1", 0, receive_bytes=1 << 20) as sock:
        yield Server(sock)


def client_of(server: Server) -> socket.socket:
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    sock.settimeout(WAIT_S)
    sock.connect(server.sock.getsockname())
    return sock


def test_idle_socket_has_no_datagrams(server: Server) -> None:
    assert server.batch.receive() == []


@pytest.mark.parametrize("skipped", [None, UNSENDABLE], ids=["no reply", "send error"])
def test_each_client_gets_its_own_replies(server: Server, skipped: bytes | None) -> None:
    with client_of(server) as one, client_of(server) as other:
        sent = [(one, b"skip"), (one, b"a"), (other, b""), (other, b"skip"), (one, b"c")]
        for client, datagram in sent:
            client.send(datagram)
        senders = server.exchange({b"a": b"1", b"": b"22", b"c": b"333", b"skip": skipped}, 5)
        assert sorted(senders) == sorted(client.getsockname() for client, _ in sent)
        assert ({one.recv(9), one.recv(9)}, other.recv(9)) == ({b"1", b"333"}, b"22")


def test_short_replies_do_not_truncate_later_datagrams(server: Server) -> None:
    with client_of(server) as client:
        for datagram, count in (b"short", DATAGRAMS_MAX + 1), (b"long" * 16_000, 1):
            for _ in range(count):
                client.send(datagram)
            server.exchange({datagram: b"ok"}, count)
            assert [client.recv(9) for _ in range(count)] == [b"ok"] * count

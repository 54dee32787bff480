import asyncio
import select
import socket
import struct

from pybernetes.rpc.node import v1_pb2 as pb
from pybernetes.services.nodeagent.servicers import forward
from pybernetes.services.nodeagent.servicers.forward import relay


async def test_a_half_close_after_the_pods_reset_ends_the_connection_without_an_error():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        sock = socket.create_connection(listener.getsockname())
        pod, _ = listener.accept()

    async def requests():
        pod.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        pod.close()
        select.select([sock], [], [], 10)  # the reset has arrived, and the loop has not seen it
        yield pb.ForwardInput(closed=True)

    async with asyncio.timeout(10):
        outputs = [each async for each in relay(requests(), sock)]
    assert outputs[0] == pb.ForwardOutput(connected=True)
    assert not any(each.data for each in outputs)


async def test_a_pod_that_ignores_eof_is_disconnected_after_its_client_has_left(monkeypatch):
    monkeypatch.setattr(forward, "LINGER_S", 0.01)
    sock, pod = socket.socketpair()

    async def requests():
        yield pb.ForwardInput(closed=True)

    with pod:
        async with asyncio.timeout(10):
            outputs = [output async for output in relay(requests(), sock)]
    assert outputs == [pb.ForwardOutput(connected=True), pb.ForwardOutput(closed=True)]


async def test_a_pod_gets_eof_when_the_requests_end_and_may_still_respond():
    sock, pod = socket.socketpair()

    async def requests():
        yield pb.ForwardInput(data=b"hello")

    def echo_after_eof():
        with pod, pod.makefile("rb") as file:
            pod.sendall(file.read())

    echoing = asyncio.create_task(asyncio.to_thread(echo_after_eof))
    outputs = [output.data async for output in relay(requests(), sock)]
    await echoing
    assert b"".join(outputs) == b"hello"

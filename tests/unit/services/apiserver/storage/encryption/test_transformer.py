"""Encryption at rest: providers, key rotation and KMS."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from pybernetes.component.clock import FakeClock
from pybernetes.component.ids import SequentialIds
from pybernetes.component.rpc.server import RpcServer
from pybernetes.machinery.errors import Internal
from pybernetes.rpc.kms import v2_pb2 as pb
from pybernetes.rpc.kms import v2_pb2_grpc as pb_grpc
from pybernetes.services.apiserver.core.encryption_settings import Encrypted, Provider
from pybernetes.services.apiserver.storage.encryption.transformer import Transformer

PATH = "/registry/secrets/default/a"
OTHER = "/registry/secrets/default/b"
PLAIN = Provider("identity")
OLD = Provider("aesgcm", "old", bytes(32))
NEW = Provider("aesgcm", "new", b"1" * 32)


def make_transformer(*providers: Provider, clock: FakeClock | None = None) -> Transformer:
    return Transformer(
        [Encrypted(["secrets"], providers)] if providers else [],
        lambda path: ("", path.split("/")[2]),
        clock or FakeClock(),
        SequentialIds(),
    )


async def encrypt(transformer: Transformer, path: str = PATH) -> bytes:
    return (await transformer.seal({path: b"value"}))[path]


async def decrypt(transformer: Transformer, items: list[tuple[str, bytes]]) -> list[bytes]:
    return [(await transformer.open(path, data))[0] for path, data in items]


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["aesgcm", "aescbc", "secretbox"])
async def test_encrypted_value_round_trips(kind: str) -> None:
    transformer = make_transformer(Provider(kind, "a", bytes(32)))
    data = await encrypt(transformer)
    assert data.startswith(f"k8s:enc:{kind}:v1:a:".encode())
    assert b"value" not in data
    assert await decrypt(transformer, [(PATH, data)]) == [b"value"]
    assert await encrypt(transformer) != data


@pytest.mark.needs("openssl")
async def test_openssl_decrypts_aescbc_with_the_same_key() -> None:
    transformer = make_transformer(Provider("aescbc", "k", bytes(32)))
    sealed = (await encrypt(transformer)).removeprefix(b"k8s:enc:aescbc:v1:k:")
    process = await asyncio.create_subprocess_exec(
        *("openssl", "enc", "-d", "-aes-256-cbc", "-K", "00" * 32, "-iv", sealed[:16].hex()),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    assert (await process.communicate(sealed[16:]))[0] == b"value"


async def test_ciphertext_moved_to_another_key_fails_authentication() -> None:
    transformer = make_transformer(NEW)
    _, fault = await transformer.open(OTHER, await encrypt(transformer))
    assert fault == "unable to decrypt: cipher: message authentication failed"


async def test_key_rotation_marks_values_stale_until_rewritten() -> None:
    old = make_transformer(OLD, PLAIN)
    both = make_transformer(NEW, OLD, PLAIN)
    assert await decrypt(both, [(PATH, await encrypt(old)), (OTHER, b"plain")]) == [
        b"value",
        b"plain",
    ]
    assert await both.is_stale(PATH)
    assert await both.is_stale(OTHER)
    await decrypt(both, [(PATH, await encrypt(both))])
    assert not await both.is_stale(PATH)
    both.use([Encrypted(["secrets"], [PLAIN, NEW])])
    assert await both.is_stale(PATH)
    assert await encrypt(both) == b"value"


async def test_unconfigured_resources_are_not_encrypted() -> None:
    transformer = make_transformer(NEW)
    path = "/registry/pods/default/a"
    assert await encrypt(transformer, path) == b"value"
    assert await decrypt(transformer, [(path, b"value")]) == [b"value"]
    assert not await transformer.is_stale(path)
    _, fault = await transformer.open(path, await encrypt(transformer))
    assert fault == "unable to decrypt: no configured provider has the key 'k8s:enc:aesgcm:v1:new'"


class Plugin(pb_grpc.KeyManagementServiceServicer):
    """A fake KMS plugin that "encrypts" by reversing the bytes."""

    key_id = "1"
    decrypted = 0
    healthz = "ok"

    async def Status(self, request: pb.StatusRequest, context: object) -> pb.StatusResponse:
        return pb.StatusResponse(version="v2", healthz=self.healthz, key_id=self.key_id)

    async def Encrypt(self, request: pb.EncryptRequest, context: object) -> pb.EncryptResponse:
        return pb.EncryptResponse(ciphertext=request.plaintext[::-1], key_id=self.key_id)

    async def Decrypt(self, request: pb.DecryptRequest, context: object) -> pb.DecryptResponse:
        self.decrypted += 1
        return pb.DecryptResponse(plaintext=request.ciphertext[::-1])


@pytest.fixture
async def plugin(tmp_path: Path) -> AsyncIterator[tuple[Plugin, str]]:
    address = f"unix:{tmp_path}/kms.sock"
    server = RpcServer(address, None)
    servicer = Plugin()
    pb_grpc.add_KeyManagementServiceServicer_to_server(servicer, server.server)
    await server.start()
    try:
        yield servicer, address
    finally:
        await server.drain(0.0)


async def test_kms_v2_encrypts_caches_the_dek_and_detects_rotation(
    plugin: tuple[Plugin, str],
) -> None:
    servicer, address = plugin
    provider = Provider("kms", "it", endpoint=address)
    async with AsyncExitStack() as stack:
        writer = make_transformer(provider)
        reader = make_transformer(provider)
        for each in (writer, reader):
            stack.push_async_callback(each.close)
        items = [(path, await encrypt(writer, path)) for path in (PATH, OTHER)]
        assert items[0][1].startswith(b"k8s:enc:kms:v2:it:")
        assert await decrypt(reader, items) == [b"value"] * 2
        assert servicer.decrypted == 1
        servicer.key_id = "2"
        assert await reader.is_stale(PATH)
        assert await decrypt(reader, [(PATH, await encrypt(reader))]) == [b"value"]
        assert not await reader.is_stale(PATH)


async def test_writes_survive_three_minutes_of_a_failing_kms_plugin(
    plugin: tuple[Plugin, str],
) -> None:
    servicer, address = plugin
    clock = FakeClock()
    writer = make_transformer(Provider("kms", "it", endpoint=address), clock=clock)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(writer.close)
        await encrypt(writer)
        servicer.healthz = "updating"
        clock.advance(179)
        assert await writer.open(PATH, await encrypt(writer)) == (b"value", "")
        clock.advance(1)
        with pytest.raises(Internal, match="KMS provider it: .*updating"):
            await encrypt(writer)
        servicer.healthz = "ok"
        clock.advance(2)
        assert await writer.open(PATH, await encrypt(writer)) == (b"value", "")


async def test_an_absent_kms_plugin_makes_objects_unreadable(
    plugin: tuple[Plugin, str], tmp_path: Path
) -> None:
    writer = make_transformer(Provider("kms", "it", endpoint=plugin[1]))
    reader = make_transformer(Provider("kms", "it", endpoint=f"unix:{tmp_path}/absent.sock"))
    async with AsyncExitStack() as stack:
        for each in (writer, reader):
            stack.push_async_callback(each.close)
        data = await encrypt(writer)
        returned, fault = await reader.open(PATH, data)
    assert returned == data
    assert "KMS provider it: failed to decrypt DEK" in fault

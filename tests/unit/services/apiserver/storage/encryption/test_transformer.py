"""Encryption at rest: providers, key rotation and KMS."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, nullcontext
from pathlib import Path
from typing import Any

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

    def __init__(self) -> None:
        self.status: dict[str, Any] = {}
        """Fields that replace those of a correct StatusResponse."""
        self.encrypted: dict[str, Any] = {}
        """Likewise for the EncryptResponse."""

    async def Status(self, request: pb.StatusRequest, context: object) -> pb.StatusResponse:
        fields = {"version": "v2", "healthz": "ok", "key_id": self.key_id}
        return pb.StatusResponse(**fields | self.status)

    async def Encrypt(self, request: pb.EncryptRequest, context: object) -> pb.EncryptResponse:
        fields = {"ciphertext": request.plaintext[::-1], "key_id": self.key_id}
        return pb.EncryptResponse(**fields | self.encrypted)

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
        servicer.status = {"key_id": ""}
        clock.advance(179)
        assert await writer.open(PATH, await encrypt(writer)) == (b"value", "")
        clock.advance(1)
        with pytest.raises(Internal, match="KMS provider it: keyID is empty"):
            await encrypt(writer)
        servicer.status = {}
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


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("status", "encrypted", "problem", "can_write"),
    [
        ({"healthz": "updating"}, {}, "got unexpected healthz status: updating", True),
        ({"version": "v1"}, {}, "expected KMSv2 API version v2, got v1", True),
        ({"key_id": "k" * 1025}, {}, "keyID is 1025 bytes", False),
        ({}, {"key_id": "2"}, "different key IDs", False),
        ({}, {"ciphertext": b""}, "encrypted DEK source is empty", False),
        ({}, {"annotations": {"local": b""}}, "not a fully qualified domain name", False),
        ({}, {"annotations": {"a.b": bytes(32_766)}}, "annotations is 32769", False),
    ],
)
async def test_a_kms_plugin_that_breaks_the_protocol_is_unhealthy_until_it_recovers(
    plugin: tuple[Plugin, str],
    status: dict[str, Any],
    encrypted: dict[str, Any],
    problem: str,
    can_write: bool,
) -> None:
    servicer, address = plugin
    servicer.status = status
    servicer.encrypted = encrypted
    clock = FakeClock()
    writer = make_transformer(Provider("kms", "it", endpoint=address), PLAIN, clock=clock)
    async with AsyncExitStack() as stack:
        stack.push_async_callback(writer.close)
        assert problem in await writer.kms_problem()
        with nullcontext() if can_write else pytest.raises(Internal, match=problem):
            await encrypt(writer)
        servicer.status = servicer.encrypted = {}
        clock.advance(2)
        assert await writer.kms_problem() == ""
        assert await writer.open(PATH, await encrypt(writer)) == (b"value", "")

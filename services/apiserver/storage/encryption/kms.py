"""The KMS v2 provider: envelope encryption with keys that an external service protects.

The plugin encrypts one random seed, from which a key is derived for each object. So it is called
once per seed, not once per object. A stored object has the encrypted seed (the protocol's "DEK
source"), the random `info` from which its own key was derived, and the ciphertext.

Only `prepare_writing`, `prepare_reading` and `health_problem` call the plugin.
`seal` and `open` do no I/O. Their `path` is the object's storage key, which is authenticated along
with the value.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/storage/value/encrypt/envelope/kmsv2, and
encrypt/aes/aes_extended_nonce.go.
"""

import asyncio
import os
from typing import Final
from urllib.parse import urlsplit

import grpc
from google.protobuf.message import DecodeError

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.component.rpc.channel import dial
from pybernetes.logs import get_logger
from pybernetes.machinery import names
from pybernetes.machinery.errors import Internal
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.kms import v2_pb2 as pb
from pybernetes.rpc.kms import v2_pb2_grpc as pb_grpc

from ...core.encryption_settings import Provider
from .ciphers import AesGcm

SEED_BYTES: Final = 32
INFO_BYTES: Final = 32
KEY_BYTES: Final = 32
STATUS_INTERVAL_S: Final = 60.0
"""Interval at which the plugin's status is polled for key rotation."""

SEED_VALID_S: Final = 180.0
"""Writes keep using the last seed this long after the plugin confirmed its key."""

HEALTHY_TTL_S: Final = 20.0
"""How long the health check reuses a good status."""

FIELD_BYTES_MAX: Final = 1 << 10
"""The size limit of a key ID, and of an encrypted seed."""
ANNOTATIONS_BYTES_MAX: Final = 32 << 10

RETRY_S: Final = 2.0
"""After a failed call, others fail at once for this long instead of each waiting for a timeout."""

_UNREACHABLE: Final = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)

SeedKey = tuple[int, bytes, str, tuple[tuple[str, bytes], ...]]
"""The cache key of an encrypted seed: its type, ciphertext, key ID and annotations."""

_WHOLE_PLUGIN: Final = None
"""Stands in for a `SeedKey` when a failure is not specific to one seed."""

log = get_logger("kms")


@dataclass(frozen=True, slots=True)
class _CurrentSeed:
    """The seed that new objects are encrypted with."""

    seed: bytes
    envelope: pb.EncryptedObject
    """The EncryptedObject fields other than the data."""


class Kms:
    """The client of one KMS v2 plugin."""

    def __init__(self, provider: Provider, clock: Clock, ids: Ids) -> None:
        self._name = provider.name
        self._timeout_s = provider.timeout_s
        self._clock = clock
        self._ids = ids
        self._channel = dial(f"unix:{urlsplit(provider.endpoint).path}", None)
        self._stub = pb_grpc.KeyManagementServiceStub(self._channel)
        self._seeds: dict[SeedKey, bytes] = {}
        """The decrypted seeds."""
        self._current_seed: _CurrentSeed | None = None
        self._key_confirmed_s = float("-inf")
        """When the plugin last reported the key that the current seed is encrypted with."""
        self._last_status_s = float("-inf")
        self._status_problem = ""
        """What was wrong at the last status call; empty if the plugin was healthy."""
        self._failures: dict[SeedKey | None, tuple[float, str]] = {}
        """The time and reason of the last failure of each seed, and of `_WHOLE_PLUGIN`."""
        self._lock = asyncio.Lock()

    @property
    def key_id(self) -> str:
        """The ID of the key that new objects are encrypted with."""
        return self._current_seed.envelope.key_id if self._current_seed else ""

    async def close(self) -> None:
        await self._channel.close()

    async def prepare_writing(self) -> None:
        """Ensure a seed that is encrypted with the plugin's current key. Raises Internal."""
        # While another write asks the plugin, this one does not wait if the seed is still valid.
        age_max_s = SEED_VALID_S if self._lock.locked() else STATUS_INTERVAL_S
        if self._status_age_s() < age_max_s:
            return
        async with self._lock:
            is_status_due = self._status_age_s() >= STATUS_INTERVAL_S
            if is_status_due and self._clock.monotonic_s() - self._last_status_s >= RETRY_S:
                await self._refresh_status()
        if self._status_age_s() >= SEED_VALID_S:
            # The status can only be this old if a refresh has failed, which recorded the reason.
            raise self._error(self._status_problem)

    async def health_problem(self) -> str:
        """Return why the plugin is unhealthy, or "". Kubernetes: `kmsv2PluginProbe.check`."""
        async with self._lock:
            ttl_s = RETRY_S if self._status_problem else HEALTHY_TTL_S
            if self._clock.monotonic_s() - self._last_status_s >= ttl_s:
                await self._refresh_status()
        return self._status_problem and f"KMS provider {self._name}: {self._status_problem}"

    async def prepare_reading(self, data: bytes) -> None:
        """Ensure that an object's seed is decrypted. Raises Internal, ValueError."""
        encrypted = _parse(data)
        seed_key = _seed_key(encrypted)
        if seed_key in self._seeds:
            return
        if reason := self._recent_failure(seed_key) or self._recent_failure(_WHOLE_PLUGIN):
            raise self._error(reason)
        request = pb.DecryptRequest(
            ciphertext=encrypted.encrypted_dek_source,
            uid=self._ids.uid(),
            key_id=encrypted.key_id,
            annotations=encrypted.annotations,
        )
        try:
            reply = await self._stub.Decrypt(request, timeout=self._timeout_s)
        except grpc.aio.AioRpcError as error:
            reason = f"failed to decrypt DEK, error: {error.details() or error.code().name}"
            is_unreachable = error.code() in _UNREACHABLE
            self._record_failure(_WHOLE_PLUGIN if is_unreachable else seed_key, reason)
            raise self._error(reason) from None
        self._seeds[seed_key] = reply.plaintext

    async def _refresh_status(self) -> None:
        """Fetch the plugin's status, and generate a new seed if its key ID changed.

        A plugin that calls itself unhealthy fails the health check, but its key stays in use.

        Kubernetes: `isKMSv2ProviderHealthyAndMaybeRotateDEK`.
        """
        try:
            status = await self._stub.Status(pb.StatusRequest(), timeout=self._timeout_s)
            _check_size("keyID", status.key_id.encode())
            if self.key_id != status.key_id:
                self._current_seed = await self._new_seed(status.key_id)
        except grpc.aio.AioRpcError as error:
            self._status_problem = error.details() or error.code().name
            self._record_failure(_WHOLE_PLUGIN, self._status_problem)
        except ValueError as error:  # the plugin answers, so it may still decrypt
            self._status_problem = str(error)
            log.warning("KMS plugin failed", provider=self._name, why=self._status_problem)
        else:
            self._status_problem = _unhealthy_text(status)
            self._key_confirmed_s = self._clock.monotonic_s()
        self._last_status_s = self._clock.monotonic_s()

    def _status_age_s(self) -> float:
        return self._clock.monotonic_s() - self._key_confirmed_s

    def _record_failure(self, seed_key: SeedKey | None, why: str) -> None:
        self._failures[seed_key] = (self._clock.monotonic_s(), why)
        log.warning("KMS plugin failed", provider=self._name, why=why)

    def _recent_failure(self, seed_key: SeedKey | None) -> str:
        """Return why a seed, or `_WHOLE_PLUGIN`, failed within RETRY_S; "" if it did not."""
        failed_at_s, reason = self._failures.get(seed_key, (float("-inf"), ""))
        return reason if self._clock.monotonic_s() - failed_at_s < RETRY_S else ""

    def seal(self, value: bytes, path: str) -> bytes:
        """Encrypt a value. Call `prepare_writing` first."""
        assert self._current_seed is not None
        info = os.urandom(INFO_BYTES)
        sealed = pb.EncryptedObject()
        sealed.CopyFrom(self._current_seed.envelope)
        cipher = AesGcm(_derive_key(self._current_seed.seed, info))
        sealed.encrypted_data = info + cipher.seal(value, path)
        return sealed.SerializeToString()

    def open(self, data: bytes, path: str) -> bytes:
        """Decrypt a value. Call `prepare_reading` first. Raises ValueError."""
        encrypted = _parse(data)
        seed = self._seeds[_seed_key(encrypted)]
        ciphertext = encrypted.encrypted_data
        # With this type, the DEK source is not a seed, but the AES key itself.
        if encrypted.encrypted_dek_source_type == pb.AES_GCM_KEY:
            return AesGcm(seed).open(ciphertext, path)
        info = ciphertext[:INFO_BYTES]
        ciphertext = ciphertext[INFO_BYTES:]
        return AesGcm(_derive_key(seed, info)).open(ciphertext, path)

    def key_of(self, data: bytes) -> str:
        """Return the ID of the key that an object is encrypted with."""
        return str(_parse(data).key_id)

    async def _new_seed(self, key_id: str) -> _CurrentSeed:
        """Have the plugin encrypt a new seed with the key `key_id`. Raises ValueError."""
        seed = os.urandom(SEED_BYTES)
        request = pb.EncryptRequest(plaintext=seed, uid=self._ids.uid())
        reply = await self._stub.Encrypt(request, timeout=self._timeout_s)
        _check_reply(reply, key_id)
        envelope = pb.EncryptedObject(
            key_id=reply.key_id,
            encrypted_dek_source=reply.ciphertext,
            annotations=reply.annotations,
            encrypted_dek_source_type=pb.HKDF_SHA256_XNONCE_AES_GCM_SEED,
        )
        self._seeds[_seed_key(envelope)] = seed
        return _CurrentSeed(seed, envelope)

    def _error(self, why: str) -> Internal:
        return Internal(f"Internal error occurred: KMS provider {self._name}: {why}")


def _unhealthy_text(status: pb.StatusResponse) -> str:
    """Return why a status is not that of a healthy KMS v2 plugin, or ""."""
    if status.healthz != "ok":
        return f"got unexpected healthz status: {status.healthz}"
    if status.version not in ("v2", "v2beta1"):
        return f"expected KMSv2 API version v2, got {status.version}"
    return ""


def _check_reply(reply: pb.EncryptResponse, key_id: str) -> None:
    """Raise ValueError unless a seed is encrypted as the protocol says, with the key `key_id`.

    Kubernetes: `ValidateEncryptedObject`, `rotateDEKOnKeyIDChange`.
    """
    _check_size("encrypted DEK source", reply.ciphertext)
    if reply.key_id != key_id:
        raise ValueError("failed to rotate DEK: Encrypt and Status returned different key IDs")
    for key in reply.annotations:
        domain = key.removesuffix(".")
        if names.dns1123_subdomain_errors(domain) or "." not in domain:
            raise ValueError(f'the annotation "{key}" is not a fully qualified domain name')
    size = sum(len(key) + len(value) for key, value in reply.annotations.items())
    if size > ANNOTATIONS_BYTES_MAX:
        limit = f"which exceeds the max size of {ANNOTATIONS_BYTES_MAX}"
        raise ValueError(f"total size of annotations is {size}, {limit}")


def _check_size(name: str, value: bytes) -> None:
    if not value:
        raise ValueError(f"{name} is empty")
    if len(value) > FIELD_BYTES_MAX:
        limit = f"which exceeds the max size of {FIELD_BYTES_MAX}"
        raise ValueError(f"{name} is {len(value)} bytes, {limit}")


def _parse(data: bytes) -> pb.EncryptedObject:
    try:
        return pb.EncryptedObject.FromString(data)
    except DecodeError as error:
        raise ValueError(f"not an encrypted object: {error}") from None


def _seed_key(encrypted: pb.EncryptedObject) -> SeedKey:
    annotations = tuple(sorted(encrypted.annotations.items()))
    kind = int(encrypted.encrypted_dek_source_type)
    return kind, encrypted.encrypted_dek_source, encrypted.key_id, annotations


def _derive_key(seed: bytes, info: bytes) -> bytes:
    from cryptography.hazmat.primitives import hashes
    from cryptography.hazmat.primitives.kdf.hkdf import HKDFExpand

    return HKDFExpand(hashes.SHA256(), KEY_BYTES, info).derive(seed)

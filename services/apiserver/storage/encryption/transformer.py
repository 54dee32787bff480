"""Encrypts values written to the store, and decrypts values read from it.

The encrypted resources and their providers may change while the server runs.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.errors import Internal

from ...core.encryption_settings import Encrypted, Provider
from .ciphers import SEALED, Cipher, Identity, cipher_of
from .kms import Kms

Owner = tuple[str, str]
"""The group and the plural of a resource."""


@dataclass(frozen=True, slots=True)
class _PrefixedCipher:
    """A cipher and the prefix of the values that it encrypts."""

    prefix: bytes
    cipher: Cipher


_PLAIN: Final = (_PrefixedCipher(b"", Identity()),)


class Transformer:
    """Encrypts and decrypts the values of the store."""

    def __init__(
        self,
        settings: Sequence[Encrypted],
        owner_of: Callable[[str], Owner | None],
        clock: Clock,
        ids: Ids,
    ) -> None:
        """`owner_of` maps a store key to its resource."""
        self._owner_of = owner_of
        self._clock = clock
        self._ids = ids
        self._services: dict[Provider, Kms] = {}
        self._written: dict[str, bytes] = {}
        """The provider prefix and KMS key ID of each encrypted object, to detect stale ones."""
        self.use(settings)

    def use(self, settings: Sequence[Encrypted]) -> None:
        """Apply a new configuration."""
        self._settings = [
            (each, tuple(self._way(provider) for provider in each.providers)) for each in settings
        ]
        self._ways: dict[Owner, Sequence[_PrefixedCipher]] = {}

    async def close(self) -> None:
        """Close the connections to KMS plugins."""
        for service in self._services.values():
            await service.close()

    async def sealed(self, puts: Mapping[str, bytes]) -> dict[str, bytes]:
        """Encrypt the values of a transaction. Raises Internal."""
        found = {}
        for path, value in puts.items():
            way = self._ways_of(path)[0]
            if isinstance(way.cipher, Kms):
                await way.cipher.prepare_writing()
            found[path] = way.prefix + way.cipher.seal(value, path) if way.prefix else value
        return found

    async def is_stale(self, path: str) -> bool:
        """Return whether an object is stored with an outdated provider or key. Raises Internal."""
        way = self._ways_of(path)[0]
        wanted = way.prefix
        if isinstance(way.cipher, Kms):
            await way.cipher.prepare_writing()
            wanted += way.cipher.key_id.encode()
        return self._written.get(path, b"") != wanted

    def forget(self, path: str) -> None:
        """Drop the record of a deleted key."""
        self._written.pop(path, None)

    async def open(self, path: str, data: bytes) -> tuple[bytes, str]:
        """Return the plaintext and "", or the stored data and why it cannot be decrypted."""
        why = ""
        for way in self._ways_of(path):
            if not data.startswith(way.prefix):
                continue
            rest = data[len(way.prefix) :]
            mark = way.prefix
            try:
                if isinstance(way.cipher, Kms):
                    await way.cipher.prepare_reading(rest)
                    mark += way.cipher.key_of(rest).encode()
                value = way.cipher.open(rest, path)
            except (ValueError, Internal) as error:
                why = why or (str(error) if way.prefix else "")
                continue
            if mark:
                self._written[path] = mark
            else:
                self.forget(path)
            return value, ""
        return data, f"unable to decrypt: {why or _no_provider(data)}"

    def _ways_of(self, path: str) -> Sequence[_PrefixedCipher]:
        """Return the ciphers for a key's resource; the first is used for writing."""
        owner = self._owner_of(path)
        if owner is None:
            return _PLAIN
        found = self._ways.get(owner)
        if found is None:
            fitting = (ways for each, ways in self._settings if each.cover(*owner))
            found = self._ways[owner] = next(fitting, _PLAIN)
        return found

    def _way(self, provider: Provider) -> _PrefixedCipher:
        if provider.kind == "identity":
            return _PLAIN[0]
        if provider.kind != "kms":
            prefix = f"k8s:enc:{provider.kind}:v1:{provider.name}:"
            return _PrefixedCipher(prefix.encode(), cipher_of(provider))
        service = self._services.get(provider)
        if service is None:
            service = self._services[provider] = Kms(provider, self._clock, self._ids)
        return _PrefixedCipher(f"k8s:enc:kms:v2:{provider.name}:".encode(), service)


def _no_provider(data: bytes) -> str:
    if not data.startswith(SEALED):
        return "the value is not encrypted, and the identity provider is not configured"
    prefix = b":".join(data[:200].split(b":")[:5]).decode(errors="replace")
    return f"no configured provider has the key {prefix!r}"

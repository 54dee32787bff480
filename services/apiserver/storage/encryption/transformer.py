"""Encrypts values written to the store, and decrypts values read from it.

The encrypted resources and their providers may change while the server runs.

A `path` is an object's key in the store. An encrypted value starts with a prefix that names its
provider, such as `k8s:enc:aescbc:v1:key1:`. The `identity` provider stores plaintext, and its
prefix is empty. To *seal* is to encrypt, and to *open* is to decrypt.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.machinery.errors import Internal
from pybernetes.primitives.dataclass import dataclass

from ...core.encryption_settings import Encrypted, Provider
from .ciphers import ENCRYPTED_PREFIX, Cipher, Identity, cipher_of
from .kms import Kms

GroupResource = tuple[str, str]
"""The group and the plural of a resource."""


@dataclass(frozen=True, slots=True)
class _PrefixedCipher:
    """A cipher and the prefix of the values that it encrypts."""

    prefix: bytes
    cipher: Cipher


_PLAINTEXT_CIPHERS: Final = (_PrefixedCipher(b"", Identity()),)


class Transformer:
    """Encrypts and decrypts the values of the store."""

    def __init__(
        self,
        settings: Sequence[Encrypted],
        owner_of: Callable[[str], GroupResource | None],
        clock: Clock,
        ids: Ids,
    ) -> None:
        """`owner_of` maps a store key to its resource."""
        self._owner_of = owner_of
        self._clock = clock
        self._ids = ids
        self._kms_plugins: dict[Provider, Kms] = {}
        self._stored_with: dict[str, bytes] = {}
        """By path, the prefix and KMS key ID that `open` last found on an encrypted object."""
        self.use(settings)

    def use(self, settings: Sequence[Encrypted]) -> None:
        """Apply a new configuration: a list of rules, each with resources and their providers."""
        self._rules = [
            (rule, tuple(self._prefixed_cipher(provider) for provider in rule.providers))
            for rule in settings
        ]
        self._ciphers_by_resource: dict[GroupResource, Sequence[_PrefixedCipher]] = {}
        """The results of `_ciphers_of`, cached by resource."""

    async def close(self) -> None:
        """Close the connections to KMS plugins."""
        for plugin in self._kms_plugins.values():
            await plugin.close()

    @property
    def plugins_in_use(self) -> list[Kms]:
        """The KMS plugins of the current configuration."""
        ciphers = (entry.cipher for _, entries in self._rules for entry in entries)
        return list(dict.fromkeys(cipher for cipher in ciphers if isinstance(cipher, Kms)))

    async def kms_problem(self) -> str:
        """Return why the KMS plugins in use are unhealthy, or "" if all are healthy."""
        problems = [await plugin.health_problem() for plugin in self.plugins_in_use]
        return "; ".join(filter(None, problems))

    async def seal(self, puts: Mapping[str, bytes]) -> dict[str, bytes]:
        """Encrypt the values of a transaction. Raises Internal."""
        sealed_values = {}
        for path, value in puts.items():
            writer = self._ciphers_of(path)[0]
            if isinstance(writer.cipher, Kms):
                await writer.cipher.prepare_writing()
            if writer.prefix:
                sealed_values[path] = writer.prefix + writer.cipher.seal(value, path)
            else:
                sealed_values[path] = value
        return sealed_values

    async def is_stale(self, path: str) -> bool:
        """Return whether an object is stored with an outdated provider or key. Raises Internal."""
        writer = self._ciphers_of(path)[0]
        expected = writer.prefix
        if isinstance(writer.cipher, Kms):
            await writer.cipher.prepare_writing()  # refreshes `key_id` from the KMS plugin
            expected += writer.cipher.key_id.encode()
        return self._stored_with.get(path, b"") != expected

    def forget(self, path: str) -> None:
        """Forget how an object was encrypted, because it is deleted or stored as plaintext."""
        self._stored_with.pop(path, None)

    async def open(self, path: str, data: bytes) -> tuple[bytes, str]:
        """Return the plaintext and "", or the stored data and why it cannot be decrypted."""
        reason = ""
        for candidate in self._ciphers_of(path):
            if not data.startswith(candidate.prefix):
                continue
            payload = data[len(candidate.prefix) :]
            stored_with = candidate.prefix
            try:
                if isinstance(candidate.cipher, Kms):
                    await candidate.cipher.prepare_reading(payload)
                    stored_with += candidate.cipher.key_of(payload).encode()
                value = candidate.cipher.open(payload, path)
            except (ValueError, Internal) as error:
                if (
                    candidate.prefix and not reason
                ):  # the identity provider's error explains nothing
                    reason = str(error)
                continue
            if stored_with:
                self._stored_with[path] = stored_with
            else:
                self.forget(path)
            return value, ""
        return data, f"unable to decrypt: {reason or _no_provider_message(data)}"

    def _ciphers_of(self, path: str) -> Sequence[_PrefixedCipher]:
        """Return the ciphers for a key's resource; the first is used for writing."""
        owner = self._owner_of(path)
        if owner is None:
            return _PLAINTEXT_CIPHERS
        owner_ciphers = self._ciphers_by_resource.get(owner)
        if owner_ciphers is None:
            matching = (ciphers for rule, ciphers in self._rules if rule.cover(*owner))
            owner_ciphers = self._ciphers_by_resource[owner] = next(matching, _PLAINTEXT_CIPHERS)
        return owner_ciphers

    def _prefixed_cipher(self, provider: Provider) -> _PrefixedCipher:
        if provider.kind == "identity":
            return _PLAINTEXT_CIPHERS[0]
        if provider.kind != "kms":
            prefix = f"k8s:enc:{provider.kind}:v1:{provider.name}:"
            return _PrefixedCipher(prefix.encode(), cipher_of(provider))
        plugin = self._kms_plugins.get(provider)
        if plugin is None:
            plugin = self._kms_plugins[provider] = Kms(provider, self._clock, self._ids)
        return _PrefixedCipher(f"k8s:enc:kms:v2:{provider.name}:".encode(), plugin)


def _no_provider_message(data: bytes) -> str:
    """Return the message for a value whose prefix matches no configured provider."""
    if not data.startswith(ENCRYPTED_PREFIX):
        return "the value is not encrypted, and the identity provider is not configured"
    # The prefix has five parts: k8s:enc:PROVIDER:VERSION:NAME.
    prefix = b":".join(data[:200].split(b":")[:5]).decode(errors="replace")
    return f"no configured provider has the key {prefix!r}"

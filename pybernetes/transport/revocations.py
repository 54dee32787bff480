"""Notices when a CA is removed from a bundle, so that its open connections can be ended."""

from collections.abc import Callable

from .ca_bundles import CaBundle
from .client_certificates import ClientCertVerifier
from .key_pairs import KeyPair


class Revocations:
    """Verifies the certificates of open connections again after a CA was removed."""

    def __init__(self, bundle: CaBundle, key_pair: KeyPair, on_removal: Callable[[], None]) -> None:
        """Watch the bundle until `close`. `key_pair` is the server's certificate.

        `on_removal` is called after a CA was removed. The caller can then ask `refuses` about each
        open connection; this class closes none itself.
        """
        self._bundle = bundle
        self._key_pair = key_pair
        self._on_removal = on_removal
        self._removal_count = bundle.removals()
        self._verifier: ClientCertVerifier | None = None  # None until the first removal
        self._trusted = b""  # the CAs from which the verifier was made
        self._unfollow = bundle.follow(self._check_for_removal)
        self.has_removals = False
        """Whether a CA has been removed. Until then, each handshake's verification holds."""

    def refuses(self, chain: list[bytes]) -> bool:
        """Return whether a certificate (DER), with its intermediates, is no longer trusted."""
        if self._verifier is None or not self._verifier.refusal(chain):
            return False
        # The chain's CA may have been added after the verifier was made, so try the newest CAs.
        if (ca := self._bundle.newest()) != self._trusted:
            self._verifier = ClientCertVerifier(ca, self._key_pair)
            self._trusted = ca
        return bool(self._verifier.refusal(chain))

    def close(self) -> None:
        """Stop checking."""
        self._unfollow()

    def _check_for_removal(self) -> None:
        if (removals := self._bundle.removals()) != self._removal_count:
            ca = self._bundle.newest()
            self._verifier = ClientCertVerifier(ca, self._key_pair)
            self._trusted = ca
            self.has_removals = True
            self._removal_count = removals
            self._on_removal()

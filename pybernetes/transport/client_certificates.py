"""Client certificates that the TLS handshake accepts unverified and that are verified later.

OpenSSL aborts a handshake with an invalid client certificate, and Python's `ssl` has no hook to
override that. Kubernetes accepts such a client, which then gets a 401 or authenticates by token.

So a connection's context is switched when the client's certificate is read, before OpenSSL verifies
it:

1. A connection starts with `initial_context`, whose callback sees each handshake message.
2. At the Certificate message, `refusal` verifies the chain. It replays the chain in a second
   handshake in memory, so OpenSSL is the only verifier. The result is cached.
3. With a valid chain, the connection continues with a context that has our CAs. With any other, it
   gets a new context that trusts only that certificate, and that records the error.
4. After the handshake, `client_certificate_of` reads that error from the connection's context.

One kind of client is still disconnected: its certificate has no authority key identifier, and its
chain includes a certificate with the issuer's name but a different key.
"""

import base64
import ssl
import time
from collections.abc import Callable, Sequence
from typing import Any, Final

from pybernetes.primitives.memo import BoundedCache

from .ca_bundles import trust
from .key_pairs import KeyPair, ReloadingContext, load

CACHE_TTL_S: Final = 600.0
"""TTL of a cached verification result, since CAs expire too."""

_NO_CHECK_TIME: Final = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME: validity periods are checked beforehand."""
_HANDSHAKE_RECORD = 22  # the content type of a TLS record
_CERTIFICATE_MESSAGE = 11  # the type of a handshake message
_RECORD_START: Final = b"\x16\x03\x03"  # a handshake record of TLS 1.2
_LENGTH_BYTES: Final = 3
_RECORD_BYTES_MAX: Final = 1 << 14
_FOR_ANY_USE: Final = bytes.fromhex("300830060604551d2500")
"""The trust data that OpenSSL appends to a certificate that is trusted for any usage."""


class _FinalContext(ssl.SSLContext):
    """The context that a connection switches to after the client's Certificate message."""

    refusal: str = ""
    """The verification error; empty if the certificate is valid."""


class _InitialContext(ReloadingContext):
    """The context that a connection starts with."""

    verifier: ClientCertVerifier

    def successor(self, ca: bytes) -> ReloadingContext:
        """Return the context that replaces this one when the client CAs have changed."""
        return ClientCertVerifier(ca, self.pair).initial_context


class ClientCertVerifier:
    """Verifies client certificates and caches the results."""

    def __init__(
        self, ca: bytes, key_pair: KeyPair, now_s: Callable[[], float] = time.monotonic
    ) -> None:
        """Take the CAs of clients (PEM), and the server's own certificate."""
        self._key_pair = key_pair
        self._now_s = now_s
        self._verifying_context: ssl.SSLContext = self._new_server_context(ssl.SSLContext, ca)
        # TLS 1.2 sends certificates unencrypted, so a chain can be replayed without any keys.
        self._verifying_context.maximum_version = ssl.TLSVersion.TLSv1_2
        self._context_for_valid_chains: ssl.SSLContext = self._new_server_context(_FinalContext, ca)
        self._replayed_hello = b""
        """The ClientHello that starts each in-memory handshake; made on first use."""
        self._cached_refusals: BoundedCache[tuple[bytes, ...], tuple[str, float]] = BoundedCache()
        """By chain, its verification error ("" if it is valid) and when that result expires."""
        self.initial_context: ReloadingContext = self._new_initial_context(ca)
        """The server context that requests client certificates and accepts any client."""

    @property
    def contexts(self) -> tuple[ssl.SSLContext, ...]:
        """The long-lived contexts that present the server's certificate."""
        return self._verifying_context, self._context_for_valid_chains, self.initial_context

    def refusal(self, chain: Sequence[bytes]) -> str:
        """Return the verification error for a certificate chain (DER), or "" if it is valid."""
        now_s = self._now_s()
        key = tuple(chain)
        if (cached := self._cached_refusals.get(key)) is not None:
            refusal, expires_s = cached
            if now_s < expires_s:
                return refusal
        refusal = self._verify(chain)
        self._cached_refusals.put(key, (refusal, now_s + CACHE_TTL_S))
        return refusal

    def context_for(self, chain: Sequence[bytes]) -> ssl.SSLContext:
        """Return a context in which the handshake succeeds for this client chain."""
        refusal = self.refusal(chain) if chain else ""
        if not refusal:
            return self._context_for_valid_chains
        context = _FinalContext(ssl.PROTOCOL_TLS_SERVER)
        load(context, self._key_pair.newest())
        context.set_ciphers("DEFAULT:@SECLEVEL=0")  # a weak key must not abort the handshake either
        context.refusal = refusal
        _trust_for_any_use(context, chain[0])
        return context

    def _new_initial_context(self, ca: bytes) -> _InitialContext:
        context: _InitialContext = self._new_server_context(_InitialContext, ca)
        # Load the server's certificate into all three contexts, now and whenever it changes.
        context.follow(self._key_pair, self._verifying_context, self._context_for_valid_chains)
        context.verifier = self
        context.verify_flags |= _NO_CHECK_TIME
        context.num_tickets = 0  # a resumed session does not present its chain
        # Without renegotiation, the client's certificate cannot change later.
        context.options |= ssl.OP_NO_TICKET | ssl.OP_NO_RENEGOTIATION
        # Use the setter of the C base class: that of `ssl` converts every argument to an enum.
        base: Any = ssl.SSLContext.__mro__[1]
        base._msg_callback.__set__(context, self._on_handshake_message)
        return context

    def _new_server_context(self, context_class: Any, ca: bytes) -> Any:
        context = context_class(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        trust(context, ca)
        context.verify_mode = ssl.CERT_OPTIONAL
        context.verify_flags |= ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN
        return context

    def _on_handshake_message(
        self, tls: Any, direction: str, version: int, content: int, kind: int, message: bytes
    ) -> None:
        """Inspect each handshake message before OpenSSL processes it."""
        if content == _HANDSHAKE_RECORD and kind == _CERTIFICATE_MESSAGE and direction == "read":
            chain = _parse_certificate_message(message, is_tls13=version == ssl.TLSVersion.TLSv1_3)
            tls.context = self.context_for(chain)  # the new context has no callback

    def _verify(self, chain: Sequence[bytes]) -> str:
        """Replay a chain to the verifying context; return the error, or "" if it is valid."""
        incoming = ssl.MemoryBIO()
        server = self._verifying_context.wrap_bio(incoming, ssl.MemoryBIO(), server_side=True)
        self._replayed_hello = self._replayed_hello or _client_hello()
        incoming.write(self._replayed_hello)
        try:
            server.do_handshake()
        except ssl.SSLWantReadError:
            incoming.write(_format_certificate_message(chain))
        try:
            server.do_handshake()
        except ssl.SSLWantReadError:
            return ""  # verified: the server waits for the next message
        except ssl.SSLCertVerificationError as error:
            return error.verify_message
        except ssl.SSLError as error:
            return error.reason or "malformed certificate"
        raise AssertionError("the handshake finished unexpectedly")


def client_certificate_of(tls: ssl.SSLObject | None) -> tuple[bytes | None, bytes | None, str]:
    """Return (valid certificate, rejected certificate, error) for a client, in DER.

    Call this after the handshake.
    """
    certificate = tls.getpeercert(binary_form=True) if tls is not None else None
    if tls is None or certificate is None:
        return None, None, ""
    if isinstance(tls.context, _InitialContext):  # a resumed session: no certificate was sent
        tls.context = tls.context.verifier.context_for((certificate,))
    refusal = tls.context.refusal if isinstance(tls.context, _FinalContext) else ""
    if refusal:
        return None, certificate, refusal
    return certificate, None, ""


def chain_of(tls: ssl.SSLObject) -> list[bytes]:
    """Return a peer's certificate (DER) and the intermediates that it has sent."""
    return tls.get_unverified_chain() or [tls.getpeercert(binary_form=True) or b""]


def _trust_for_any_use(context: ssl.SSLContext, certificate: bytes) -> None:
    """Trust one certificate unconditionally, which only the PEM trust format can express."""
    text = base64.encodebytes(certificate + _FOR_ANY_USE)
    marker = b"-----%s TRUSTED CERTIFICATE-----\n"
    trust(context, marker % b"BEGIN" + text + marker % b"END")


def _client_hello() -> bytes:
    """Return a TLS 1.2 ClientHello."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    outgoing = ssl.MemoryBIO()
    try:
        context.wrap_bio(ssl.MemoryBIO(), outgoing).do_handshake()
    except ssl.SSLWantReadError:
        return outgoing.read()
    raise AssertionError("the handshake finished without a server")


def _format_certificate_message(chain: Sequence[bytes]) -> bytes:
    """Encode a chain as a TLS 1.2 Certificate message. Source: RFC 5246, section 7.4.2."""
    certificate_list = b"".join(_length_prefixed(certificate) for certificate in chain)
    # The inner length is that of the certificate list, and the outer that of the message body.
    message = bytes([_CERTIFICATE_MESSAGE]) + _length_prefixed(_length_prefixed(certificate_list))
    records = []
    for offset in range(0, len(message), _RECORD_BYTES_MAX):
        part = message[offset : offset + _RECORD_BYTES_MAX]
        records.append(_RECORD_START + len(part).to_bytes(2, "big") + part)
    return b"".join(records)


def _length_prefixed(content: bytes) -> bytes:
    return len(content).to_bytes(_LENGTH_BYTES, "big") + content


def _parse_certificate_message(message: bytes, *, is_tls13: bool) -> list[bytes]:
    """Return the certificates (DER) in a message, leaf first; stop at malformed data.

    Source: RFC 5246, section 7.4.2, and RFC 8446, section 4.4.2.
    """
    offset = 4  # the message's type and length
    if is_tls13:
        offset += 1 + message[offset]  # the request context
    list_size = int.from_bytes(message[offset : offset + _LENGTH_BYTES], "big")
    offset += _LENGTH_BYTES
    end = offset + list_size
    certificates = []
    while offset + _LENGTH_BYTES <= end:
        size = int.from_bytes(message[offset : offset + _LENGTH_BYTES], "big")
        offset += _LENGTH_BYTES
        certificates.append(message[offset : offset + size])
        offset += size
        if is_tls13:
            extensions_size = int.from_bytes(message[offset : offset + 2], "big")
            offset += 2 + extensions_size
    return certificates

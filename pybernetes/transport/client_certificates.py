"""Client certificates that the TLS handshake accepts unverified and that are verified later.

OpenSSL ends a handshake in which a client shows a certificate that is not good, and Python's `ssl`
has no hook to overrule it. Kubernetes lets such a client in: it is told 401, or known by a token.

So a connection's context is chosen while the client's certificate is read, before OpenSSL looks at
it: for a good one that with our authorities, otherwise one that trusts just this certificate and
notes why it is refused. Whether it is good is found out once for each certificate, by showing it to
a strict context in the opening of a handshake of our own: OpenSSL is the only judge.

One kind of client is still cut off: its certificate does not say by which key it was signed, and
it sends one along whose owner has the signer's name, but another key.
"""

import base64
import ssl
import time
from collections import OrderedDict
from collections.abc import Callable, Sequence
from typing import Any, Final

from .ca_bundles import trust
from .key_pairs import KeyPair, ReloadingContext, load

REMEMBERED_MAX: Final = 1_000
"""Certificates whose judgement is kept: clients come again and again."""
JUDGED_S: Final = 600.0
"""A judgement is made anew after this long: authorities have an end, too."""

_NO_CHECK_TIME: Final = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME: the time is judged beforehand."""
_HANDSHAKE, _CERTIFICATE = 22, 11
_RECORD_BYTES_MAX: Final = 1 << 14
_FOR_ANY_USE: Final = bytes.fromhex("300830060604551d2500")
"""What OpenSSL appends to a certificate that is trusted whatever its usages say."""


class _Judged(ssl.SSLContext):
    """What a connection goes on with once its client has shown a certificate, or none."""

    refusal: str = ""
    """Why the certificate is not good; empty if it is."""


class _Asking(ReloadingContext):
    """What a connection begins with."""

    judge: "Judge"

    def successor(self, ca: bytes) -> ReloadingContext:
        return Judge(ca, self.pair).asking


class Judge:
    """Says which certificates of clients are good."""

    def __init__(
        self, ca: bytes, own: KeyPair, now_s: Callable[[], float] = time.monotonic
    ) -> None:
        """Take the CAs of clients (PEM), and the server's own certificate."""
        self._own = own
        self._now_s = now_s
        self._strict: ssl.SSLContext = self._context(ssl.SSLContext, ca)
        self._strict.maximum_version = ssl.TLSVersion.TLSv1_2  # with it, certificates come in clear
        self._good: ssl.SSLContext = self._context(_Judged, ca)
        self._hello = b""
        self._verdicts: OrderedDict[tuple[bytes, ...], tuple[str, float]] = OrderedDict()
        self.asking: ReloadingContext = self._asking(ca)
        """The context of a server that asks for certificates and serves whoever comes."""

    @property
    def contexts(self) -> tuple[ssl.SSLContext, ...]:
        """All that show the server's certificate, and are kept."""
        return self._strict, self._good, self.asking

    def refusal(self, chain: Sequence[bytes]) -> str:
        """Return why a certificate (DER), with those that vouch for it, is no good; "" if it is."""
        now_s, key = self._now_s(), tuple(chain)
        verdict, until_s = self._verdicts.get(key, ("", now_s))
        if now_s < until_s:
            return verdict
        verdict = self._judged(chain)
        self._verdicts[key] = (verdict, now_s + JUDGED_S)
        if len(self._verdicts) > REMEMBERED_MAX:
            self._verdicts.popitem(last=False)
        return verdict

    def context_for(self, chain: Sequence[bytes]) -> ssl.SSLContext:
        """Return the context in which the handshake of a client with this certificate ends well."""
        refusal = self.refusal(chain) if chain else ""
        if not refusal:
            return self._good
        made = _Judged(ssl.PROTOCOL_TLS_SERVER)
        load(made, self._own.newest())
        made.set_ciphers("DEFAULT:@SECLEVEL=0")  # a weak key, too, is no reason to hang up
        made.refusal = refusal
        _trust(made, chain[0])
        return made

    def _asking(self, ca: bytes) -> _Asking:
        made: _Asking = self._context(_Asking, ca)
        made.follow(self._own, self._strict, self._good)
        made.judge = self
        made.verify_flags |= _NO_CHECK_TIME
        made.num_tickets = 0  # who goes on with a session does not show who vouches for it
        made.options |= ssl.OP_NO_TICKET | ssl.OP_NO_RENEGOTIATION  # who shows one shows no other
        base: Any = ssl.SSLContext.__mro__[1]  # the setter above it makes enums of all that is told
        base._msg_callback.__set__(made, self._told)
        return made

    def _context(self, kind: Any, ca: bytes) -> Any:
        made = kind(ssl.PROTOCOL_TLS_SERVER)
        made.minimum_version = ssl.TLSVersion.TLSv1_2
        trust(made, ca)
        made.verify_mode = ssl.CERT_OPTIONAL
        made.verify_flags |= ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN
        return made

    def _told(
        self, tls: Any, direction: str, version: int, content: int, kind: int, message: bytes
    ) -> None:
        """Hear of each message of a handshake, before OpenSSL acts on it."""
        if content == _HANDSHAKE and kind == _CERTIFICATE and direction == "read":
            chain = _certificates(message, is_tls13=version == ssl.TLSVersion.TLSv1_3)
            tls.context = self.context_for(chain)  # which is told nothing any more

    def _judged(self, chain: Sequence[bytes]) -> str:
        incoming = ssl.MemoryBIO()
        server = self._strict.wrap_bio(incoming, ssl.MemoryBIO(), server_side=True)
        self._hello = self._hello or _client_hello()
        incoming.write(self._hello)
        try:
            server.do_handshake()
        except ssl.SSLWantReadError:
            incoming.write(_certificate_message(chain))
        try:
            server.do_handshake()
        except ssl.SSLWantReadError:
            return ""  # it waits for what follows a good certificate
        except ssl.SSLCertVerificationError as error:
            return error.verify_message
        except ssl.SSLError as error:
            return error.reason or "malformed certificate"
        raise AssertionError("the handshake finished unexpectedly")


def shown_by(tls: ssl.SSLObject | None) -> tuple[bytes | None, bytes | None, str]:
    """Return a client's certificate (DER) if it is good, else in the second place, and why not.

    To be asked once the handshake is done.
    """
    shown = tls.getpeercert(True) if tls is not None else None
    if tls is None or shown is None:
        return None, None, ""
    if isinstance(tls.context, _Asking):  # an earlier session goes on: nothing was shown this time
        tls.context = tls.context.judge.context_for((shown,))
    refusal = tls.context.refusal if isinstance(tls.context, _Judged) else ""
    return (None, shown, refusal) if refusal else (shown, None, "")


def chain_of(tls: ssl.SSLObject) -> list[bytes]:
    """Return a peer's certificate (DER) and the intermediates that it has sent."""
    inner: Any = tls._sslobj  # type: ignore[attr-defined]  # public from Python 3.13 on
    sent = [
        ssl.PEM_cert_to_DER_cert(it.public_bytes()) for it in inner.get_unverified_chain() or ()
    ]
    return sent or [tls.getpeercert(True) or b""]


def _trust(context: ssl.SSLContext, certificate: bytes) -> None:
    """Trust one certificate, whatever it is: only a file can say so."""
    text = base64.encodebytes(certificate + _FOR_ANY_USE)
    marker = b"-----%s TRUSTED CERTIFICATE-----\n"
    trust(context, marker % b"BEGIN" + text + marker % b"END")


def _client_hello() -> bytes:
    """Return how a client begins TLS 1.2."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    outgoing = ssl.MemoryBIO()
    try:
        context.wrap_bio(ssl.MemoryBIO(), outgoing).do_handshake()
    except ssl.SSLWantReadError:
        return outgoing.read()
    raise AssertionError("the handshake finished without a server")


def _certificate_message(chain: Sequence[bytes]) -> bytes:
    """Return certificates as a client shows them in TLS 1.2. Source: RFC 5246, section 7.4.2."""
    listed = b"".join(_sized(certificate) for certificate in chain)
    message = bytes([_CERTIFICATE]) + _sized(_sized(listed))
    records = []
    for at in range(0, len(message), _RECORD_BYTES_MAX):
        part = message[at : at + _RECORD_BYTES_MAX]
        records.append(b"\x16\x03\x03" + len(part).to_bytes(2, "big") + part)
    return b"".join(records)


def _sized(content: bytes) -> bytes:
    return len(content).to_bytes(3, "big") + content


def _certificates(message: bytes, *, is_tls13: bool) -> list[bytes]:
    """Return the certificates (DER) in a message, the client's own first; what is broken ends it.

    Source: RFC 5246, section 7.4.2, and RFC 8446, section 4.4.2.
    """
    at = 4  # the message's type and length
    if is_tls13:
        at += 1 + message[at]
    end = at + 3 + int.from_bytes(message[at : at + 3], "big")
    at += 3
    found = []
    while at + 3 <= end:
        size = int.from_bytes(message[at : at + 3], "big")
        found.append(message[at + 3 : at + 3 + size])
        at += 3 + size
        if is_tls13:
            at += 2 + int.from_bytes(message[at : at + 2], "big")
    return found

"""The keys that sign and verify ServiceAccount tokens.

The crypto libraries are imported for the first token, since none is signed at startup.
"""

import base64
import hashlib
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import orjson

from pybernetes.logs import get_logger
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..settings.settings_file import state_of

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import (
        EllipticCurvePrivateKey,
        EllipticCurvePublicKey,
    )
    from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey, RSAPublicKey

    PrivateKey = EllipticCurvePrivateKey | RSAPrivateKey
    PublicKey = EllipticCurvePublicKey | RSAPublicKey


_PEM_BLOCK: Final = re.compile(rb"-----BEGIN (?P<label>[A-Z ]+)-----.+?-----END \1-----", re.DOTALL)
_SINGLE_P256_KEY: Final = re.compile(
    rb"-----BEGINPRIVATEKEY-----MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQg[A-Za-z0-9+/]{136}"
    rb"-----ENDPRIVATEKEY-----"
)
"""Matches a single PKCS#8 P-256 key, as `pybernetes up` generates it, without its whitespace.

The fixed base64 prefix is the header that names the curve. The rest holds the key.
"""

log = get_logger("signing")


class Signer:
    """Signs tokens with one private key: ES256 for P-256, RS256 for RSA.

    The signing key is the first in the file. Tokens signed by any other key in it, private or
    public, are valid too. The file is reloaded when it changes. Without a file, a key is generated
    and its tokens become invalid when the process exits.
    """

    def __init__(self, file: Path | None = None) -> None:
        self._file = file
        self._file_state: object = None
        self._keys: _Keys | None = None

    def keys(self) -> _Keys:
        """Return the keys that are in the file now; the previous ones while it is unusable."""
        # The file's state changes whenever it is rewritten or replaced.
        state = self._file and state_of(self._file)
        if self._keys is None:
            self._keys = _Keys.read(self._file)
        elif state != self._file_state:
            try:
                self._keys = _Keys.read(self._file)
            except (ValueError, FileNotFoundError) as error:
                log.error("keeping the previous keys", file=str(self._file), why=str(error))
            except OSError:  # out of descriptors, for example: try again next time
                return self._keys
        self._file_state = state
        return self._keys

    def check(self) -> None:
        """Raise ValueError if the file is unusable.

        A single P-256 key is accepted unparsed, to avoid the slow import at startup.
        """
        try:
            if self._file:
                compact_pem = b"".join(self._file.read_bytes().split())
                if not _SINGLE_P256_KEY.fullmatch(compact_pem):
                    self.algorithms()  # parses the keys
        except OSError as error:
            raise ValueError(error.strerror) from error

    def sign(self, claims: Json) -> str:
        """Return a token with these claims."""
        import jwt

        keys = self.keys()
        key = jwt.Key.load(keys.private, _algorithm(keys.private.public_key()))
        return jwt.encode(claims, key, headers={"kid": keys.key_id})

    def verify(self, token: str) -> Json:
        """Verify a token's signature and return its claims. Raises ValueError; ignores times."""
        import jwt

        unchecked_claims = ("exp", "nbf", "iat", "aud", "sub", "jti")
        options: Any = {f"verify_{claim}": False for claim in unchecked_claims}
        try:
            keys = self.keys()
            key = keys.public.get(jwt.get_unverified_header(token).get("kid", keys.key_id))
            if key is None:
                raise ValueError("Signature verification failed: no such key")
            claims: Json = jwt.decode(token, jwt.Key.load(key, _algorithm(key)), options=options)
        except jwt.PyJWTError as error:
            raise ValueError(str(error)) from error
        return claims

    @property
    def key_id(self) -> str:
        """The ID of the signing key, derived from its public key."""
        return self.keys().key_id

    def algorithms(self) -> list[str]:
        """Return the JOSE algorithm names of the verification keys."""
        return sorted({_algorithm(key) for key in self.keys().public.values()})

    def public_keys(self) -> Json:
        """Return the JSON Web Key Set (JWKS) for verifying tokens."""
        return {"keys": [_jwk(key_id, key) for key_id, key in self.keys().public.items()]}


@dataclass(frozen=True, slots=True)
class _Keys:
    """The signing key with its ID, and all verification keys by their IDs."""

    private: "PrivateKey"
    key_id: str
    public: "dict[str, PublicKey]"

    @classmethod
    def read(cls, file: Path | None) -> _Keys:
        from cryptography.hazmat.primitives import serialization
        from cryptography.hazmat.primitives.asymmetric import ec

        pem = b"" if file is None else file.read_bytes()
        private = ec.generate_private_key(ec.SECP256R1()) if file is None else _private_key(pem)
        public_keys = [private.public_key()]
        for block in list(_PEM_BLOCK.finditer(pem))[1:]:  # the first block is the signing key
            if block["label"] == b"PUBLIC KEY":
                public_key: Any = serialization.load_pem_public_key(block.group())
                public_keys.append(public_key)
            else:
                public_keys.append(_private_key(block.group()).public_key())
        return cls(
            private=private,
            key_id=_key_id(public_keys[0]),
            public={_key_id(key): key for key in public_keys},
        )


def _private_key(pem: bytes) -> "PrivateKey":
    """Parse the first PEM key. Raises ValueError if it cannot be used for signing."""
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric import ec, rsa

    try:
        key = serialization.load_pem_private_key(pem, None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise ValueError("must be an unencrypted private key in PEM format") from error
    if isinstance(key, rsa.RSAPrivateKey):
        return key
    if isinstance(key, ec.EllipticCurvePrivateKey) and isinstance(key.curve, ec.SECP256R1):
        return key
    raise ValueError("must be an RSA or ECDSA P-256 key")


def _algorithm(key: "PublicKey") -> str:
    """Return a key's JOSE algorithm name."""
    from cryptography.hazmat.primitives.asymmetric import rsa

    return "RS256" if isinstance(key, rsa.RSAPublicKey) else "ES256"


def _key_id(key: "PublicKey") -> str:
    from cryptography.hazmat.primitives import serialization

    public = key.public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    return base64.urlsafe_b64encode(hashlib.sha256(public).digest()).rstrip(b"=").decode()


def _jwk(key_id: str, key: "PublicKey") -> Json:
    from jwt.algorithms import ECAlgorithm, RSAAlgorithm

    algorithm = _algorithm(key)
    algorithm_class: Any = ECAlgorithm if algorithm == "ES256" else RSAAlgorithm
    jwk: Json = orjson.loads(algorithm_class.to_jwk(key))
    jwk.pop("key_ops", None)
    return {"use": "sig", "kid": key_id, "alg": algorithm, **jwk}

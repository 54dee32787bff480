"""Parses image references in every form that Docker accepts into their fully qualified name.

Source: distribution, reference/regexp.go and normalize.go.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

from pybernetes.primitives.dataclass import dataclass

HUB = "docker.io"
OFFICIAL = "library/"
"""The path prefix of Docker Hub's official images."""
DEFAULT_TAG = "latest"
PATH_CHARACTERS_MAX = 255
DIGEST = re.compile(r"sha256:[0-9a-f]{64}")

_LABEL = "(?:[a-zA-Z0-9]|[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9])"
_HOST = re.compile(rf"(?:{_LABEL}(?:\.{_LABEL})*|\[[a-fA-F0-9:]+\])(?::[0-9]+)?")
"""A DNS name or a bracketed IPv6 address, with an optional port."""
_COMPONENT = "[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
"""One path segment: lower-case letters and digits, separated by `.`, `_`, `__` or dashes."""
_PATH = re.compile(f"{_COMPONENT}(?:/{_COMPONENT})*")
_TAG = re.compile(r"\w[\w.-]{0,127}", re.ASCII)
_IMAGE_ID = re.compile("[a-f0-9]{64}")
_ANY_DIGEST = re.compile("sha256:[0-9a-f]{64}|sha384:[0-9a-f]{96}|sha512:[0-9a-f]{128}")
_INVALID = "invalid reference format"


@dataclass(frozen=True, slots=True)
class Reference:
    """A fully qualified image reference, with either a tag or a digest."""

    registry: str
    """Host and optional port, such as `docker.io` or `localhost:5000`."""
    path: str
    tag: str = ""
    digest: str = ""

    @property
    def name(self) -> str:
        """The name without tag or digest: `docker.io/library/nginx`."""
        return f"{self.registry}/{self.path}"

    @property
    def version(self) -> str:
        """The digest or tag to request from the registry."""
        return self.digest or self.tag

    def __str__(self) -> str:
        return f"{self.name}@{self.digest}" if self.digest else f"{self.name}:{self.tag}"


def parse(text: str) -> Reference:
    """Parse an image reference; a digest takes precedence over a tag. Raises ValueError.

    Unlike Docker's grammar, it allows only what can be pulled here: a valid host, and SHA-256.
    """
    registry, path, tag, digest = _split(text)
    if not _HOST.fullmatch(registry) or (digest and not DIGEST.fullmatch(digest)):
        raise ValueError(_INVALID)
    if digest:
        return Reference(registry, path, digest=digest)
    return Reference(registry, path, tag=tag)


def means_latest(text: str) -> bool:
    """Return whether a reference is well formed, and has or implies the tag `latest`."""
    _, _, last_component = text.rpartition("/")
    if ":" in last_component and f":{DEFAULT_TAG}" not in text:  # the usual case needs no parsing
        return False
    try:
        return _split(text).tag == DEFAULT_TAG
    except ValueError:
        return False


def is_loaded(reference: Reference, names: Iterable[str]) -> bool:
    """Return whether a local image was built or loaded, not pulled from `reference`'s repository.

    `names` are all names that the container runtime has for the image. Only a pull or a push gives
    it the name `REPOSITORY@DIGEST`.
    """
    pulled_repositories = (_split_registry(name.partition("@")[0]) for name in names if "@" in name)
    return (reference.registry, reference.path) not in pulled_repositories


def alias_for(*, typed: str, actual: str) -> str | None:
    """Return the extra name that an image needs, so that pods find it by the name the user typed.

    For example, the user has `typed` `shop:dev`, whose `actual` name in Podman is
    `localhost/shop:dev`. A pod would look for `docker.io/library/shop:dev`, so that is returned.
    The result is None if both mean the same, or if `typed` is not a short form of `actual`, such as
    an image ID.
    """
    try:
        typed_reference = parse(typed)
        actual_reference = parse(actual)
    except ValueError:
        return None
    short_path = typed_reference.path.removeprefix(OFFICIAL)
    has_same_end = f"/{actual_reference.path}".endswith(f"/{short_path}")
    is_short_form = has_same_end and typed_reference.tag == actual_reference.tag
    if typed_reference == actual_reference or not is_short_form:
        return None
    return str(typed_reference)


class _Parts(NamedTuple):
    registry: str
    path: str
    tag: str
    """Empty only if there is a digest."""
    digest: str


def _split(text: str) -> _Parts:
    """Split a reference by Docker's grammar. Raises ValueError. Kubernetes: `ParseImageName`."""
    if _IMAGE_ID.fullmatch(text):
        raise ValueError(
            f"invalid repository name ({text}), cannot specify 64-byte hexadecimal strings"
        )
    registry, rest = _split_registry(text)
    rest, at_sign, digest = rest.partition("@")
    path, colon, tag = rest.partition(":")
    if path != path.lower():
        raise ValueError(f"{_INVALID}: repository name ({path}) must be lowercase")
    # The grammar reads a registry that is no host name, such as `my_host.com`, as part of the path.
    full_path = path if _HOST.fullmatch(registry) else f"{registry}/{path}"
    is_tag_valid = not colon or _TAG.fullmatch(tag)
    is_digest_valid = not at_sign or _ANY_DIGEST.fullmatch(digest)
    if not (_PATH.fullmatch(full_path) and is_tag_valid and is_digest_valid):
        raise ValueError(_INVALID)
    if len(full_path) > PATH_CHARACTERS_MAX:
        raise ValueError(f"repository name must not be more than {PATH_CHARACTERS_MAX} characters")
    return _Parts(registry, path, tag if tag or digest else DEFAULT_TAG, digest)


def _split_registry(text: str) -> tuple[str, str]:
    """Split off the registry, if the first path component looks like a host name."""
    host, slash, rest = text.partition("/")
    if not slash:
        return HUB, OFFICIAL + text
    is_host = host == "localhost" or "." in host or ":" in host or host != host.lower()
    if not is_host:
        return HUB, text
    if host in (HUB, f"index.{HUB}"):
        path = rest if "/" in rest else OFFICIAL + rest
        return HUB, path
    return host, rest

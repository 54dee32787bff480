"""Pulls an image from its registry into the image store.

The store records with each image the keys (`key_of`) of the logins that have pulled it.
"""

import time
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

import aiohttp

from pybernetes.logs import get_logger
from pybernetes.machinery import diagnosed_messages
from pybernetes.uninterrupted import in_thread

from ..core import manifests
from ..core.logins import Login, fingerprint, key_of
from ..core.manifests import ImageError, Manifest
from ..core.mirrors import Mirror, mirrors_of, without_login
from ..core.references import Reference
from .add import add_image
from .docker_login import DockerLogin, LookupResult
from .registry import Registry, api_host, is_loopback, registry_of
from .registry_responses import ImageNotAccessible, RateLimited
from .store import StoredImage, UnpackingStore

INDEX_DEPTH_MAX = 8
RATE_LIMITS_MAX = 256
"""How many rate limits are remembered."""
MESSAGE_CHARACTERS_MAX = 1024
ANONYMOUS: Final = None
"""The login of a pull without credentials."""

log = get_logger("images")


class _Account(NamedTuple):
    """A registry host and a login, which together have one rate limit."""

    host: str
    login_fingerprint: str


class _RateLimit(NamedTuple):
    until_s: float
    """The end of the Retry-After, on the monotonic clock."""
    message: str


class Puller:
    """Pulls images for one CPU architecture."""

    def __init__(
        self,
        store: UnpackingStore,
        machine: str,
        insecure: Collection[str] = (),
        mirrors: Collection[tuple[str, str]] = (),
        docker_login: Path | None = None,
        create_socket: aiohttp.SocketFactoryType | None = None,
    ) -> None:
        """Create a puller for the processor `machine`, such as `x86_64`.

        `insecure` lists the registries that need no trusted certificate; loopback ones never do.
        `mirrors` holds (registry, mirror address) pairs. `docker_login` is the path of the Docker
        configuration in which the mirrors' logins are looked up. `create_socket` may return sockets
        of another network namespace.
        """
        self._store = store
        self._mirrors = mirrors
        self._create_socket = create_socket
        self._architecture = machine
        self._insecure = {without_login(host) for host in insecure}
        self._docker_login = None if docker_login is None else DockerLogin(docker_login)
        self._rate_limits: dict[_Account, _RateLimit] = {}

    async def pull(self, image: Reference, logins: Sequence[Login]) -> StoredImage:
        """Pull an image, trying the mirrors first and then the registry with each login.

        Raises ImageError, which names each host that failed.
        """
        failures = []
        for mirror in mirrors_of(image.registry, self._mirrors):
            try:
                return await self._pull_from_mirror(mirror, image, logins)
            except ImageError as error:
                cause = str(error).removeprefix(f"{mirror.host}: ")
                log.info(
                    "skipping registry mirror", image=str(image), mirror=str(mirror), why=cause
                )
                failures.append(diagnosed_messages.format_mirror_failure(str(mirror), cause))
        try:
            return await self._try_logins(mirror=None, image=image, logins=logins or [ANONYMOUS])
        except ImageError as error:
            if not failures:
                raise
            cause = str(error).removeprefix(f"{image.registry}: ")
            failures.append(f"registry {image.registry}: {cause}")
            raise ImageError("; ".join(failures)) from error

    async def _pull_from_mirror(
        self, mirror: Mirror, image: Reference, registry_logins: Sequence[Login]
    ) -> StoredImage:
        """Pull from a mirror, trying the logins for the mirror's own host, and last no login."""
        lookup = LookupResult()
        if api_host(mirror.host) == api_host(image.registry):  # only its path or scheme differs
            lookup = LookupResult(tuple(registry_logins))
        elif self._docker_login:
            lookup = await self._docker_login.find(mirror.own_name(image))
        logins: list[Login | None] = [*lookup.logins, ANONYMOUS]
        if mirror.user:
            logins.insert(0, Login(mirror.user, mirror.password, is_of_node=True))
        try:
            return await self._try_logins(mirror, image, logins)
        except ImageError as error:
            if lookup.error:
                raise ImageError(f"{error} (its login cannot be read: {lookup.error})") from error
            raise

    async def _try_logins(
        self, mirror: Mirror | None, image: Reference, logins: Sequence[Login | None]
    ) -> StoredImage:
        """Pull from a mirror, or else the registry, with the first login that is accepted."""
        refusals = []
        for login in logins:
            try:
                return await self._pull_unless_rate_limited(mirror, image, login)
            except ImageNotAccessible as error:
                if str(error) not in refusals:
                    refusals.append(str(error))
        raise ImageError("; ".join(refusals))

    async def _pull_unless_rate_limited(
        self, mirror: Mirror | None, image: Reference, login: Login | None
    ) -> StoredImage:
        """Pull with one login. While that login is rate-limited, fail without a request."""
        host = mirror.host if mirror else image.registry
        account = _Account(host, fingerprint(login) if login else "")
        limit = self._rate_limits.get(account)
        if limit and time.monotonic() < limit.until_s:
            raise ImageNotAccessible(limit.message)
        self._rate_limits.pop(account, None)
        try:
            return await self._download(mirror, image, login)
        except RateLimited as error:
            self._remember_limit(account, error)
            raise

    def _remember_limit(self, account: _Account, error: RateLimited) -> None:
        self._rate_limits[account] = _RateLimit(
            until_s=time.monotonic() + error.retry_after_s,
            message=str(error)[:MESSAGE_CHARACTERS_MAX],
        )
        if len(self._rate_limits) > RATE_LIMITS_MAX:
            oldest = next(iter(self._rate_limits))
            del self._rate_limits[oldest]

    def _is_insecure(self, mirror: Mirror | None, image: Reference) -> bool:
        if mirror and mirror.allows_http:
            return True
        host = mirror.host if mirror else image.registry
        return host in self._insecure or is_loopback(host)

    async def _download(
        self, mirror: Mirror | None, image: Reference, login: Login | None
    ) -> StoredImage:
        is_insecure = self._is_insecure(mirror, image)
        async with registry_of(
            image, login, mirror, is_insecure=is_insecure, create_socket=self._create_socket
        ) as registry:
            if stored := await self._reuse_if_current(image, registry, key_of(login)):
                return stored
            document, digest = await registry.manifest(image.version)
            manifest = await self._follow_indexes(registry, document)
            config = await registry.configuration(manifest.config)
            names = [str(image), f"{image.name}@{digest}"]
            return await add_image(
                self._store,
                manifest,
                config,
                names=names,
                content=registry.blob,
                digest=digest,
                key=key_of(login),
            )

    async def _follow_indexes(self, registry: Registry, document: object) -> Manifest:
        """Follow indexes, which may list other indexes, to the manifest for this machine."""
        for _ in range(INDEX_DEPTH_MAX + 1):
            platform_manifest = manifests.choose(document, self._architecture)
            if platform_manifest is None:
                return manifests.parse(document)
            document, _digest = await registry.manifest(platform_manifest.digest)
        raise ImageError(f"its indexes are nested more than {INDEX_DEPTH_MAX} deep")

    async def _reuse_if_current(
        self, image: Reference, registry: Registry, login_key: str
    ) -> StoredImage | None:
        """Tag and return the stored image that has a reference's current digest, if there is one.

        `login_key` is recorded with the image, as a login that has access to it. The HEAD request
        for the digest does not count against pull quotas.
        """
        if self._store.find(str(image)) is None:
            return None
        reported_digest = await registry.digest(image.version)  # also checks the login
        digest = image.digest or reported_digest
        if not digest:
            return None
        stored = await in_thread(self._store.find_intact, f"{image.name}@{digest}")
        if stored is None or self._store.is_outdated(stored.layers[0]):
            return None
        await in_thread(self._store.tag, replace(stored, keys=(login_key,)), [str(image)])
        return stored

"""Pulls an image from its registry into the image store."""

import time
from collections.abc import Collection, Sequence
from dataclasses import replace

from pybernetes.logs import get_logger
from pybernetes.uninterrupted import in_thread

from ..core import manifests
from ..core.logins import Login, fingerprint, key_of
from ..core.manifests import ImageError, Manifest
from ..core.references import Reference
from .add import add_image
from .registry import ImageNotAccessible, RateLimited, Registry, is_loopback, registry_of
from .store import StoredImage, UnpackingStore

INDEX_DEPTH_MAX = 8
LIMITS_MAX = 256
"""How many rate limits are remembered."""
MESSAGE_CHARACTERS_MAX = 1024

log = get_logger("images")


class Puller:
    """Pulls images for one CPU architecture."""

    def __init__(
        self,
        store: UnpackingStore,
        machine: str,
        insecure: Collection[str] = (),
        mirrors: Collection[tuple[str, str]] = (),
    ) -> None:
        """`insecure` lists registries without a trusted certificate, besides loopback ones.

        `mirrors` holds (registry, mirror host) pairs.
        """
        self._store = store
        self._mirrors = mirrors
        self._machine = machine
        self._insecure = insecure
        self._limits: dict[tuple[str, str], tuple[float, str]] = {}
        """The end of a Retry-After and its error, by host and credentials."""

    async def pull(self, image: Reference, logins: Sequence[Login]) -> StoredImage:
        """Pull an image, trying the mirrors first and then the registry with each login.

        Raises ImageError.
        """
        for registry, mirror in self._mirrors:
            if registry == image.registry:
                try:
                    return await self._pull(image, None, mirror)
                except ImageError as error:
                    log.info(
                        "skipping registry mirror", image=str(image), mirror=mirror, why=str(error)
                    )
        errors: list[ImageNotAccessible] = []
        for login in logins or (None,):
            try:
                return await self._pull(image, login, image.registry)
            except ImageNotAccessible as error:
                errors.append(error)
        raise ImageError("; ".join(dict.fromkeys(map(str, errors))))

    async def _pull(self, image: Reference, login: Login | None, host: str) -> StoredImage:
        """Pull with one login, but send no request until its last Retry-After has passed."""
        key = host, fingerprint(login) if login else ""
        until_s, message = self._limits.get(key, (0.0, ""))
        if time.monotonic() < until_s:
            raise ImageNotAccessible(message)
        self._limits.pop(key, None)
        try:
            return await self._download(image, login, host)
        except RateLimited as error:
            until_s = time.monotonic() + error.retry_after_s
            self._limits[key] = until_s, str(error)[:MESSAGE_CHARACTERS_MAX]
            if len(self._limits) > LIMITS_MAX:
                del self._limits[next(iter(self._limits))]
            raise

    async def _download(self, image: Reference, login: Login | None, host: str) -> StoredImage:
        is_insecure = host in self._insecure or is_loopback(host)
        async with registry_of(image, login, host, is_insecure=is_insecure) as registry:
            if stored := await self._find_by_digest(image, registry, key_of(login)):
                return stored
            document, digest = await registry.manifest(image.version)
            manifest = await self._resolve(registry, document)
            config = await registry.configuration(manifest.config)
            names = [str(image), f"{image.name}@{digest}"]
            return await add_image(
                *(self._store, manifest, config, names, registry.blob),
                digest=digest,
                key=key_of(login),
            )

    async def _resolve(self, registry: Registry, document: object) -> Manifest:
        """Follow indexes, which may list other indexes, to the manifest for this machine."""
        for _ in range(INDEX_DEPTH_MAX + 1):
            platform_manifest = manifests.choose(document, self._machine)
            if platform_manifest is None:
                return manifests.parse(document)
            document, _digest = await registry.manifest(platform_manifest.digest)
        raise ImageError(f"its indexes are nested more than {INDEX_DEPTH_MAX} deep")

    async def _find_by_digest(
        self, image: Reference, registry: Registry, key: str
    ) -> StoredImage | None:
        """Return the stored image for a reference's current digest, if any.

        The HEAD request for the digest does not count against pull quotas.
        """
        if self._store.find(str(image)) is None:
            return None
        reported = await registry.digest(image.version)  # also checks the login
        digest = image.digest or reported
        name = f"{image.name}@{digest}"
        stored = await in_thread(self._store.find_intact, name) if digest else None
        if stored is None or self._store.is_outdated(stored.layers[0]):
            return None
        await in_thread(self._store.tag, replace(stored, keys=(key,)), [str(image)])
        return stored

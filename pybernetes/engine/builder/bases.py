"""Finds the image that FROM or --from names: in the cluster, in the cache, or in its registry."""

import platform
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path

from pybernetes.formats.go_json import fields
from pybernetes.formats.platforms import go_architecture
from pybernetes.primitives.dataclass import dataclass
from pybernetes.uninterrupted import in_thread

from ..core.logins import Login
from ..core.manifests import ImageError
from ..core.references import Reference, parse
from ..images import archives
from ..images.layer_store import is_recorded
from ..images.layers import ensure_real
from ..images.store import DamagedImage, Store, StoredImage, UnpackingStore

Saved = tuple[str, Callable[[Path], object]]
"""The ID of an image, and a function that writes it as an archive."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Sources:
    """Where base images come from."""

    cluster: Store | None = None
    runtime: Callable[[str], Saved | None] | None = None
    """Looks up an image in the cluster's Docker or containerd."""
    always_pull: bool = False
    insecure: Sequence[str] = ()
    mirrors: Sequence[tuple[str, str]] = ()
    docker_login: Path | None = None


@dataclass(frozen=True, slots=True)
class Bases:
    """The base images of one build, whose layers stay locked until `locks` is closed."""

    sources: Sources
    store: UnpackingStore
    locks: ExitStack
    say: Callable[[str], None]

    async def find(self, name: str) -> StoredImage:
        """Raises ValueError and ImageError."""
        try:
            reference = parse(name)
            image = None if self.sources.always_pull else await self._present(str(reference))
            while image is None:
                image = await self._held(await self._pull(reference))
        except (ValueError, ImageError) as error:
            raise ImageError(f"{name or 'the empty image name'}: {error}") from error
        ours = go_architecture(platform.machine())
        if (theirs := fields(image.document).get("architecture") or ours) != ours:
            raise ImageError(f"{name} is for {theirs}, and other architectures are not supported")
        if is_recorded(self.store.layer(image.layers[0])) and not self.store.owners.are_recorded:
            return replace(image, layers=await ensure_real(self.store, image.layers, self.locks))
        if any(self.store.is_outdated(each) for each in image.layers):
            self.say(
                f"warning: {name} was not loaded by this kind of build, and may lack its owners"
            )
        return image

    async def _present(self, name: str) -> StoredImage | None:
        """Prefer what the cluster has loaded or built. Its pulled images may predate --pull."""
        own = self.sources.cluster.find(name) if self.sources.cluster else None
        if own and not own.digest:
            if await self._held(own) is None:  # the registry may have another image of that name
                raise ImageError("its layers are damaged; load or build it again")
            return own
        if self.sources.runtime and (saved := await in_thread(self.sources.runtime, name)):
            return await self._imported(*saved)
        return await self._current(self.store.find(name)) or await self._current(own)

    async def _current(self, image: StoredImage | None) -> StoredImage | None:
        return (
            await self._held(image)
            if image and not self.store.is_outdated(image.layers[0])
            else None
        )

    async def _held(self, image: StoredImage | None) -> StoredImage | None:
        if image is None:
            return None
        with suppress(DamagedImage):
            if await in_thread(self.store.hold_all, image, self.locks):
                self.store.use(image)
                return image
        return None

    async def _imported(self, id: str, save: Callable[[Path], object]) -> StoredImage | None:
        name = str(parse(f"imported:{id.partition(':')[2]}"))
        if image := await self._current(self.store.find(name)):
            return image
        self.say("copying it from the cluster's runtime")
        with self.store.layers.temporary() as (directory, _):
            await in_thread(save, archive := directory / "image.tar")
            await archives.load(self.store, archive, platform.machine(), name)
        return await self._held(self.store.find(name))

    async def _pull(self, reference: Reference) -> StoredImage:
        from ..images.docker_login import DockerLogin
        from ..images.pull import Puller  # its HTTP client takes 100 ms to import

        self.say(f"pulling {reference}")
        logins: Sequence[Login] = ()
        if self.sources.docker_login:
            logins, problem = await DockerLogin(self.sources.docker_login).find(reference)
            if problem:
                self.say(f"warning: pulling without a login: {problem}")
        puller = Puller(self.store, platform.machine(), self.sources.insecure, self.sources.mirrors)
        return await puller.pull(reference, logins)

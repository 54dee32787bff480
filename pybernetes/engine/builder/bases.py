"""Finds the image of a FROM or --from in the first of these places that has it.

1. An image that was loaded or built for the cluster, or any image of its Docker or containerd.
2. An image that the user has built without a cluster.
3. An image that an earlier build has pulled.
4. An image that a node has pulled. It comes later, because it may be older than a `build --pull`.
5. The registry's image.

The image's layers are locked until the build ends, so that no prune removes them.

A layer is *outdated* if it keeps its files' owners in another way than this build would (see
`layer_kinds`). Its image is then copied or pulled again, if that is possible.
"""

import platform
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from pybernetes.formats.platforms import architecture_mismatch
from pybernetes.primitives.dataclass import dataclass
from pybernetes.uninterrupted import in_thread

from ..core import references
from ..core.configuration import architecture_of
from ..core.logins import Login
from ..core.manifests import ImageError
from ..core.references import Reference
from ..images import archives, save
from ..images.built import DAMAGED
from ..images.layer_kinds import is_recorded
from ..images.layers import ensure_real
from ..images.store import DamagedImage, Store, StoredImage
from .workspace import Workspace

SaveArchive = Callable[[Path], object]
"""Writes an image that is kept elsewhere to a file."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ImageSources:
    """Where base images come from."""

    cluster: Store | None = None
    """The images of a cluster on the process runtime."""
    find_in_runtime: Callable[[str], tuple[str, SaveArchive] | None] | None = None
    """Looks up an image name in the cluster's Docker or containerd.

    It returns the image's ID and a function that saves the image, or None if there is no such
    image.
    """
    user: Store | None = None
    """The images that the user has built without a cluster."""
    always_pull: bool = False
    insecure_registries: Sequence[str] = ()
    mirrors: Sequence[tuple[str, str]] = ()
    """Pairs of a registry and the address of its mirror."""
    registry_login: Path | None = None
    """The path of Docker's config.json with the registries' logins."""
    mirror_login: Path | None = None
    """The path of Docker's config.json with the mirrors' logins."""


class BaseImages:
    """The base images of one build."""

    def __init__(self, workspace: Workspace, sources: ImageSources) -> None:
        self._sources = sources
        self._store = workspace.store
        self._locks = workspace.layer_locks
        self._progress = workspace.progress

    async def acquire(self, name: str) -> StoredImage:
        """Return an image whose layers stay locked. Raises ValueError and ImageError."""
        try:
            image = await self._lock_or_pull(references.parse(name))
        except (ValueError, ImageError) as error:
            raise ImageError(f"{name or 'the empty image name'}: {error}") from error
        if mismatch := architecture_mismatch(architecture_of(image.document)):
            raise ImageError(f"{name} {mismatch}")
        has_recorded_owners = is_recorded(self._store.layer(image.layers[0]))
        if has_recorded_owners and not self._store.owners.are_recorded:
            # This build needs real owners, so use layers in which the recorded owners are applied.
            return replace(image, layers=await ensure_real(self._store, image.layers, self._locks))
        if any(self._store.is_outdated(layer) for layer in image.layers):
            self._progress.show(
                f"warning: {name} was not loaded by this kind of build, and may lack its owners"
            )
        return image

    async def _lock_or_pull(self, reference: Reference) -> StoredImage:
        if not self._sources.always_pull and (image := await self._lock_local(str(reference))):
            return image
        while True:  # pull again if a prune removes the layers before they are locked
            image = await self._pull(reference)
            if await self._lock_layers(image):
                return image

    async def _lock_local(self, name: str) -> StoredImage | None:
        """Return a locked image that this machine has already."""
        cluster_image = self._sources.cluster.find(name) if self._sources.cluster else None
        if cluster_image and not cluster_image.digest:  # loaded or built, since a pull has a digest
            return await self._lock_irreplaceable(cluster_image)
        find_in_runtime = self._sources.find_in_runtime
        if find_in_runtime and (runtime_image := await in_thread(find_in_runtime, name)):
            image_id, save_archive = runtime_image
            return await self._import(image_id, save_archive, "the cluster's runtime")
        user_store = self._sources.user
        if user_store and (user_image := user_store.find(name)):
            return await self._lock_user_image(user_store, user_image)
        if user_store and user_store.has_name(name):  # the name is known, but a layer is gone
            raise ImageError(DAMAGED)
        earlier_build_image = self._store.find(name)
        for pulled in (earlier_build_image, cluster_image):
            if pulled and await self._lock_unless_outdated(pulled):
                return pulled
        return None

    async def _lock_irreplaceable(self, image: StoredImage) -> StoredImage:
        """Lock an image that no pull may replace: the registry may have another of that name."""
        if not await self._lock_layers(image):
            raise ImageError(DAMAGED)
        return image

    async def _lock_user_image(self, user_store: Store, image: StoredImage) -> StoredImage | None:
        """Lock one of the user's images, or a copy if this build cannot use its layers."""
        has_same_layer_store = user_store.layers.path == self._store.layers.path
        if has_same_layer_store and not self._store.is_outdated(image.layers[0]):
            return await self._lock_irreplaceable(image)
        save_archive = partial(save.save, user_store, image.id, ())  # the archive needs no names
        return await self._import(image.id, save_archive, "your images")

    async def _lock_unless_outdated(self, image: StoredImage) -> bool:
        return not self._store.is_outdated(image.layers[0]) and await self._lock_layers(image)

    async def _lock_layers(self, image: StoredImage) -> bool:
        """Lock an image's layers; return False if one is missing or damaged."""
        try:
            is_complete = await in_thread(self._store.lock_layers, image, self._locks)
        except DamagedImage:
            return False
        if is_complete:
            self._store.record_use(image)
        return is_complete

    async def _import(
        self, image_id: str, save_archive: SaveArchive, origin: str
    ) -> StoredImage | None:
        """Return a locked copy of an image that is kept elsewhere. The copy is cached by its ID."""
        _algorithm, _, hex_digest = image_id.partition(":")
        name = str(references.parse(f"imported:{hex_digest}"))
        image = self._store.find(name)
        if image and await self._lock_unless_outdated(image):
            return image
        self._progress.show(f"copying it from {origin}")
        with self._store.layers.temporary() as (directory, _lock):
            archive = directory / "image.tar"
            await in_thread(save_archive, archive)
            await archives.load(self._store, archive, platform.machine(), name)
        image = self._store.find(name)
        if image and await self._lock_layers(image):
            return image
        return None

    async def _pull(self, reference: Reference) -> StoredImage:
        from ..images.docker_login import DockerLogin
        from ..images.pull import Puller  # its HTTP client takes 100 ms to import

        self._progress.show(f"pulling {reference}")
        logins: Sequence[Login] = ()
        if self._sources.registry_login:
            logins, problem = await DockerLogin(self._sources.registry_login).find(reference)
            if problem:
                self._progress.show(f"warning: pulling without a login: {problem}")
        puller = Puller(
            self._store,
            platform.machine(),
            insecure=self._sources.insecure_registries,
            mirrors=self._sources.mirrors,
            docker_login=self._sources.mirror_login,
        )
        return await puller.pull(reference, logins)

"""Provides images to the containers of a node that has no container engine."""

import asyncio
import os
import platform
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path
from threading import Thread
from typing import Any
from weakref import WeakValueDictionary

from pybernetes.machinery.dataclass import dataclass

from ..config import Config
from ..core.images.configuration import STANDARD_PATH, anonymous_volumes, arguments
from ..core.images.manifests import ImageError
from ..core.images.pull_credentials import matching, may_use
from ..core.images.references import Reference, parse
from ..core.images.sources import NEVER, mirrors, wants_image
from ..core.pods.observed import Image
from ..runtime.protocol import ContainerConfig, StartError, Tell
from ..runtime.pulling import ensure_image
from ..uninterrupted import in_thread
from .store import Store, StoredImage


@dataclass(frozen=True, slots=True)
class ImageRoot:
    """An image as a container's root."""

    image: StoredImage
    name: Reference
    layers: tuple[Path, ...]
    """The top first."""

    @property
    def user(self) -> str:
        """Who its programs are, as its configuration says."""
        return self.image.configuration.user

    def spec(self, config: ContainerConfig, hostname: str) -> dict[str, Any]:
        """Return what the shim is told of it. Raises StartError."""
        wanted = self.image.configuration
        argv = arguments(wanted, config.command, config.args)
        if not argv:
            text = f"no command specified: neither container {config.name} nor its image has one"
            raise StartError("CreateContainerError", text)
        terminal = {"TERM": "xterm"} if config.tty else {}
        defaults = {"PATH": STANDARD_PATH, "HOSTNAME": hostname, **terminal}
        digest = self.image.digest
        return {
            "image_name": str(self.name),
            "image_id": f"{self.name.name}@{digest}" if digest else self.image.id,
            "layers": [str(each) for each in self.layers],
            "volumes": anonymous_volumes(wanted, [each.target for each in config.mounts]),
            "argv": argv,
            "env": {**defaults, **wanted.env, **config.env},
            "working_dir": config.working_dir or wanted.working_dir,
            "user": self.user,
            "stop_signal": config.stop_signal or wanted.stop_signal,
        }


class LocalImages:
    """Finds images, pulls those that are missing, and removes them."""

    def __init__(self, config: Config) -> None:
        self._mode = config.images
        self._insecure = config.insecure_registries
        self._mirrors = mirrors(config.registry_mirrors)
        self._store = Store((config.image_dir or config.data_dir / "images").absolute())
        self._turns: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def start(self) -> None:
        """Clear away what an earlier agent has left half done."""
        if self._mode != NEVER:
            await in_thread(self._store.open)
            self._settle()

    def is_needed(self, config: ContainerConfig) -> bool:
        """Return whether a container runs on its image, not the host's files. Raises StartError."""
        if self._mode == NEVER:
            return False
        is_here = self.usable(config) is not None
        has_program = bool(config.command) and _has_program(config)
        return wants_image(self._mode, config.command, is_present=is_here, has_program=has_program)

    async def root_of(self, config: ContainerConfig, held: ExitStack, tell: Tell) -> ImageRoot:
        """Return a container's image, pulled if need be, until `held` ends. Raises StartError."""
        image = await self._held(config, held, tell)
        return ImageRoot(
            image, _reference(config.image), tuple(map(self._store.layer, image.layers))
        )

    async def layers_of(
        self, config: ContainerConfig, held: ExitStack, tell: Tell
    ) -> tuple[Path, ...]:
        """Return an image's layers, the top first, kept until `held` ends. Raises StartError."""
        if self._mode == NEVER:
            text = f"volume {config.name}: this node does not use images"
            raise StartError("CreateContainerError", f"{text}; start it with --images=auto")
        image = await self._held(config, held, tell)
        return tuple(map(self._store.layer, image.layers))

    async def _held(self, config: ContainerConfig, held: ExitStack, tell: Tell) -> StoredImage:
        while True:
            await ensure_image(_ImagesOf(self, config), config, tell)
            image = self.usable(config)
            if image is not None and await in_thread(self._store.hold_all, image, held):
                break  # else it was removed just now
        self._store.use(image.id)
        return image

    def usable(self, config: ContainerConfig) -> StoredImage | None:
        """Return a container's image if it is here, and its pod could have pulled it."""
        name = _reference(config.image)
        found = self._store.find(str(name))
        is_open = found is not None and may_use(found.keys, matching(name, config.logins))
        return found if is_open else None

    async def pull(self, config: ContainerConfig) -> StoredImage:
        """Get a container's image from its registry. Raises StartError with what that said.

        Whoever wants one that is being pulled waits for it. Differs: one that was loaded is what
        its name means until somebody loads another; no registry is asked for it.
        """
        from .pull import Puller  # its client takes 100 ms to load

        name = _reference(config.image)
        turn = self._turns.setdefault(str(name), asyncio.Lock())
        async with turn:
            found = self.usable(config)
            if found is None or (found.digest and config.pull_policy == "Always"):
                puller = Puller(self._store, platform.machine(), self._insecure, self._mirrors)
                try:
                    found = await puller.pull(name, matching(name, config.logins))
                except ImageError as error:
                    raise StartError("ErrImagePull", str(error)) from error
                self._settle()
        return found

    def _settle(self) -> None:
        """Bring new images to the disk, which may take long; nobody waits for it."""
        Thread(target=self._store.settle, name="images-settle", daemon=True).start()

    async def images(self) -> list[Image]:
        """Return the images that are here."""
        if self._mode == NEVER:
            return []
        listed = await in_thread(lambda: list(self._store.images()))
        return [_describe(each.image, each.names, each.used_at) for each in listed]

    async def remove(self, id: str) -> None:
        """Remove an image that no container uses; one that is used stays."""
        await in_thread(self._store.remove, id)


@dataclass(frozen=True, slots=True)
class _ImagesOf:
    """The images as one container may use them."""

    images: LocalImages
    config: ContainerConfig

    async def find_image(self, name: str) -> Image | None:
        """Return its image, if it is there."""
        found = self.images.usable(self.config)
        return None if found is None else _describe(found, (name,))

    async def pull_image(self, config: ContainerConfig) -> Image:
        """Get it from its registry. Raises StartError."""
        return _describe(await self.images.pull(config), (config.image,))


def _describe(image: StoredImage, names: tuple[str, ...], used_at: datetime | None = None) -> Image:
    return Image(
        id=image.id,
        names=names,
        size_bytes=image.size_bytes,
        user=image.configuration.user,
        used_at=used_at,
    )


def _reference(name: str) -> Reference:
    """Return a name in full. Raises StartError, in the kubelet's words."""
    try:
        return parse(name)
    except ValueError as error:
        text = f'couldn\'t parse image name "{name}": {error}'
        raise StartError(
            "InvalidImageName",
            f'Failed to apply default image tag "{name}": {text}',
            event="InspectFailed",
        ) from error


def _has_program(config: ContainerConfig) -> bool:
    """Say whether a container would find its program without its image."""
    program = config.command[0]
    places = [config.working_dir or "/"]
    if "/" not in program:
        own = f"{STANDARD_PATH}:{os.environ.get('PATH', '')}"
        places = (config.env.get("PATH") or own).split(":")
    return any(os.access(_seen(config, f"{each}/{program}"), os.X_OK) for each in places if each)


def _seen(config: ContainerConfig, path: str) -> str:
    """Return where a path of a container is on the machine: perhaps in one of its volumes."""
    path = os.path.normpath(path)
    for mount in sorted(config.mounts, key=lambda each: -len(each.target)):
        target = mount.target.rstrip("/")
        if path == target or path.startswith(f"{target}/"):
            return f"{mount.source}{path[len(target) :]}"
    return path

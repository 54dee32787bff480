"""The images of the built-in "process" runtime: finds, pulls, locks and removes them.

They are unpacked in `pybernetes.engine`'s image store, which other nodes and commands use at the
same time. So a container's layers are *locked* against removal, and *checked* for damaged files.

The flag `--images` decides whether a container runs on its image or on the host's files (see
`core/images/sources.py`).

`Pulls` applies the imagePullPolicy, and calls back into `LocalImages` through
`_ContainerImageView`.
"""

import asyncio
import os
import platform
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from threading import Lock, Thread, Timer
from typing import TYPE_CHECKING
from weakref import WeakValueDictionary

from pybernetes.engine.core.configuration import anonymous_volumes, architecture_of, arguments
from pybernetes.engine.core.logins import Login, matching
from pybernetes.engine.core.manifests import ImageError
from pybernetes.engine.core.references import Reference
from pybernetes.engine.host.owner_keeping import OwnerKeeping
from pybernetes.engine.images.layer_kinds import is_recorded
from pybernetes.engine.images.store import DamagedImage, StoredImage, UnpackingStore
from pybernetes.engine.spec import STANDARD_PATH, Spec
from pybernetes.logs import get_logger
from pybernetes.machinery import diagnosed_messages
from pybernetes.machinery.host_restrictions import USE_IMAGES
from pybernetes.primitives.dataclass import dataclass
from pybernetes.uninterrupted import in_thread

from ...config import Config
from ...core.images.pull_secrets import may_use
from ...core.images.sources import NEVER, mirrors, wants_image
from ...core.pods.observed import Image
from ...core.pods.security import user_of_image
from ...host import private_dirs
from ..protocol import ContainerConfig, EmitEvent, StartError
from ..pulling import Pulls, reference_of, warn_of_architecture
from .node_network import NodeNetwork

if TYPE_CHECKING:
    from pybernetes.engine.images.pull import Puller

CHECK_AT_START_FILES_MAX = 1000
"""The most files that an image may have to be checked before its container starts.

A larger image is checked afterwards, so that the check does not delay the start.
"""
CHECK_DELAY_S = 1.0
"""How long after its container's start a large image is checked."""
CHECK_INTERVAL_S = 60.0
"""The minimum time between two checks of a large image."""

log = get_logger("images")


@dataclass(frozen=True, slots=True)
class ImageRoot:
    """An image that is used as a container's root file system."""

    image: StoredImage
    name: Reference
    layers: tuple[Path, ...]
    """The layer directories, topmost first."""

    def apply(self, spec: Spec, config: ContainerConfig) -> Spec:
        """Return a container's spec with this image's layers and defaults. Raises StartError."""
        image_config = self.image.configuration
        argv = arguments(image_config, config.command, config.args)
        if not argv:
            text = f"no command specified: neither container {config.name} nor its image has one"
            raise StartError("CreateContainerError", text)
        image_id = f"{self.name.name}@{self.image.digest}" if self.image.digest else self.image.id
        return spec._replace(
            labels={**spec.labels, "image_name": str(self.name), "image_id": image_id},
            layers=[str(layer) for layer in self.layers],
            volumes=anonymous_volumes(image_config, [mount.target for mount in config.mounts]),
            argv=argv,
            env={"PATH": STANDARD_PATH, **spec.env, **image_config.env, **config.env},
            working_dir=config.working_dir or image_config.working_dir,
            user=user_of_image(image_config.user),
            stop_signal=config.stop_signal or image_config.stop_signal,
        )


class LocalImages:
    """Finds images, pulls those that are missing, and removes them."""

    def __init__(
        self, config: Config, owners: OwnerKeeping, node_network: NodeNetwork | None = None
    ) -> None:
        """`owners` says how this host stores the user and group of the files in an image."""
        self._node_network = node_network
        self._mode = config.images
        self._insecure = config.insecure_registries
        self._mirrors = mirrors(config.registry_mirrors)
        self._docker_login = config.docker_login
        directory = config.image_dir or config.data_dir / "images"
        self.store = UnpackingStore(directory.absolute(), owners)
        self._pulls = Pulls(config.docker_login, keeps_local_images=config.keeps_local_images)
        self._pull_locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._waiting_chores: set[Callable[[], None]] = set()
        """The background jobs that are requested and have not begun."""
        self._chores_lock = Lock()
        self._check_requested_s: dict[str, float] = {}
        """When the recent checks of large images were requested, by image ID."""

    async def start(self) -> None:
        """Open the store."""
        if self._mode != NEVER:
            await in_thread(self.store.open)
            if self.store.layers.is_shared:
                # Hide the directory from pods, because it may hold private images.
                await in_thread(private_dirs.register, self.store.layers.path)

    def tidy_in_background(self) -> None:
        """Flush new images to disk, and remove unused images and layers, in the background."""
        if self._mode != NEVER:
            self._run_in_background(self._flush_and_tidy)

    def is_needed(self, config: ContainerConfig, *, has_program: bool = False) -> bool:
        """Return whether a container runs on its image, not the host's files. Raises StartError.

        With `has_program`, the container's command is assumed to exist outside the image. Otherwise
        the host and the container's volumes are searched for the command.
        """
        if self._mode == NEVER:
            return False
        is_present = self.find_usable(config) is not None
        has_program = has_program or (bool(config.command) and _has_program(config))
        return wants_image(
            self._mode, config.command, is_present=is_present, has_program=has_program
        )

    async def pull_early(self, config: ContainerConfig, emit: EmitEvent) -> None:
        """Pull an image ahead of the container's start, if it is certain to be needed.

        A command that the host lacks is no reason to pull yet, because a volume may provide it.
        """
        if self.is_needed(config, has_program=True):
            await self._pulls.ensure(_ContainerImageView(self, config), config, emit)

    async def root_of(
        self, config: ContainerConfig, locks: ExitStack, emit: EmitEvent
    ) -> ImageRoot:
        """Return a container's image, pulling it if needed. Raises StartError.

        Its layers stay locked until `locks` is closed.
        """
        image = await self._acquire(config, locks, emit)
        warn_of_architecture(config.image, architecture_of(image.document), emit)
        return ImageRoot(
            image, reference_of(config.image), tuple(map(self.store.layer, image.layers))
        )

    async def layers_of(
        self, config: ContainerConfig, locks: ExitStack, emit: EmitEvent
    ) -> tuple[Path, ...]:
        """Return an image volume's layers, topmost first. Raises StartError.

        They stay locked until `locks` is closed.
        """
        if self._mode == NEVER:
            text = f"volume {config.name}: {diagnosed_messages.NO_IMAGE_VOLUMES}"
            raise StartError("CreateContainerError", f"{text}; run `{USE_IMAGES}`")
        image = await self._acquire(config, locks, emit)
        return tuple(map(self.store.layer, image.layers))

    async def _acquire(
        self, config: ContainerConfig, locks: ExitStack, emit: EmitEvent
    ) -> StoredImage:
        """Pull an image if necessary, and lock its layers. Raises StartError."""
        while True:
            await self._pulls.ensure(_ContainerImageView(self, config), config, emit)
            image = self.find_usable(config)
            try:
                if image is not None and await in_thread(self._lock_layers, image, locks):
                    break  # otherwise the image was just removed, and is pulled again
            except DamagedImage as error:
                emit("ImageDamaged", f'Container image "{config.image}": {error.strerror}')
        self.store.record_use(image)
        name = reference_of(config.image)
        if name.digest:
            # Images without a name get removed, so store `repository@digest` as a name.
            await in_thread(self.store.tag, image, [str(name)])
        if self.store.owners.are_recorded or not is_recorded(self.store.layer(image.layers[0])):
            return image
        # The image was unpacked for traced containers, but this node needs real owners.
        from pybernetes.engine.images.layers import ensure_real

        try:
            return replace(image, layers=await ensure_real(self.store, image.layers, locks))
        except (OSError, ImageError) as error:
            text = f"cannot give the files of the image their owners: {error}"
            raise StartError("CreateContainerError", text) from error

    def _lock_layers(self, image: StoredImage, locks: ExitStack) -> bool:
        """Lock an image's layers, and check them now or soon; return False if they are gone.

        Raises DamagedImage.
        """
        file_counts = [self.store.layers.entries(layer) for layer in image.layers]
        is_size_unknown = None in file_counts
        is_small = sum(filter(None, file_counts)) <= CHECK_AT_START_FILES_MAX
        should_check_now = is_size_unknown or is_small
        if not should_check_now:
            self._schedule_check(image)
        return self.store.lock_layers(image, locks, check=should_check_now)

    def _schedule_check(self, image: StoredImage) -> None:
        """Check a large image for damage soon, unless that was requested recently."""
        now_s = time.monotonic()
        # This runs in worker threads, so the dictionary is copied and never changed in place.
        recent = {
            image_id: requested_s
            for image_id, requested_s in [*self._check_requested_s.items()]
            if now_s - requested_s < CHECK_INTERVAL_S
        }
        if image.id not in recent:
            self._check_requested_s = {**recent, image.id: now_s}
            timer = Timer(
                CHECK_DELAY_S, self._run_in_background, [partial(self._check_for_damage, image)]
            )
            timer.daemon = True
            timer.start()

    def _check_for_damage(self, image: StoredImage) -> None:
        """Check an image's files. Raises DamagedImage, which `_run_in_background` logs."""
        with ExitStack() as locks:
            self.store.lock_layers(image, locks, check=True)

    def find_usable(self, config: ContainerConfig) -> StoredImage | None:
        """Return a container's image if it is present and the pod's credentials allow its use."""
        name = reference_of(config.image)
        stored = self.store.find(str(name))
        is_allowed = stored is not None and may_use(stored.keys, matching(name, config.logins))
        return stored if is_allowed else None

    async def pull(self, config: ContainerConfig, logins: Sequence[Login]) -> StoredImage:
        """Pull a container's image. Raises StartError with the registry's error.

        Concurrent pulls of one image are serialized.
        """
        name = reference_of(config.image)
        lock = self._pull_locks.setdefault(str(name), asyncio.Lock())
        async with lock:
            stored = self.find_usable(config)
            if stored is None or config.pull_policy == "Always":
                try:
                    stored = await self._puller.pull(name, logins)
                except ImageError as error:
                    raise StartError("ErrImagePull", str(error)) from error
                except OSError as error:
                    raise StartError("ErrImagePull", f"cannot store the image: {error}") from error
                self.tidy_in_background()
        return stored

    @cached_property
    def _puller(self) -> "Puller":
        from pybernetes.engine.images.pull import Puller  # its HTTP client takes 100 ms to import

        from .pull_sockets import create_socket

        node = self._node_network
        return Puller(
            self.store,
            platform.machine(),
            insecure=self._insecure,
            mirrors=self._mirrors,
            docker_login=self._docker_login,
            create_socket=partial(create_socket, node) if node else None,
        )

    def remove_nameless_in_background(self) -> None:
        """Remove the images that have neither a name nor a container, in the background.

        Call this after a container or an image volume has stopped using an image.
        """
        if self._mode != NEVER:
            self._run_in_background(self.store.remove_nameless)

    def _flush_and_tidy(self) -> None:
        self.store.flush()
        self.store.tidy()

    def _run_in_background(self, chore: Callable[[], None]) -> None:
        """Run a slow job in a daemon thread, unless the same job is already waiting to run.

        Jobs run one at a time, and must tolerate that the process exits in the middle.
        """

        def run() -> None:
            with self._chores_lock:
                self._waiting_chores.discard(chore)
                try:
                    chore()
                except OSError as error:
                    log.warning("cannot maintain the image store", why=str(error))

        if chore not in self._waiting_chores:
            self._waiting_chores.add(chore)
            Thread(target=run, name="images", daemon=True).start()

    async def images(self) -> list[Image]:
        """List the images. One loaded from an archive is pinned: it cannot be pulled again."""
        if self._mode == NEVER:
            return []
        entries = await in_thread(lambda: list(self.store.images()))
        return [
            replace(
                _describe(entry.image, entry.names), used_at=entry.used_at, pinned=entry.is_loaded
            )
            for entry in entries
        ]

    async def remove(self, id: str) -> None:
        """Remove an image unless a container uses it."""
        await in_thread(self.store.remove, id)

    async def remove_cached(self) -> None:
        """Remove the layers that no cluster refers to, and the cache mounts of builds."""
        from pybernetes.engine.builder.cache import BuildCache  # only under disk pressure

        if self._mode != NEVER:
            await in_thread(BuildCache(self.store.layers).mounts.trim, keep_bytes=0)
            await in_thread(self.store.layers.sweep, keep_bytes=0)


@dataclass(frozen=True, slots=True)
class _ContainerImageView:
    """The image store as `Pulls` sees it, limited to what one container may use."""

    images: LocalImages
    config: ContainerConfig

    async def find_image(self, name: str) -> Image | None:
        stored = self.images.find_usable(self.config)
        if stored is None:
            return None
        pulled_name = f"{reference_of(name).name}@{stored.digest}"
        return _describe(stored, (pulled_name if stored.digest else name,))

    async def pull_image(self, config: ContainerConfig, logins: Sequence[Login]) -> Image:
        return _describe(await self.images.pull(config, logins), (config.image,))


def _describe(image: StoredImage, names: tuple[str, ...]) -> Image:
    return Image(image.id, names, image.size_bytes, image.configuration.user)


def _has_program(config: ContainerConfig) -> bool:
    """Return whether the container's command exists on the host or in its volumes."""
    program = config.command[0]
    directories = [config.working_dir or "/"]
    if "/" not in program:
        default_path = f"{STANDARD_PATH}:{os.environ.get('PATH', '')}"
        directories = (config.env.get("PATH") or default_path).split(":")
    return any(
        os.access(_host_path(config, os.path.join(directory, program)), os.X_OK)
        for directory in directories
        if directory
    )


def _host_path(config: ContainerConfig, path: str) -> str:
    """Translate a container path to a host path, taking volume mounts into account."""
    path = os.path.normpath(path)
    for mount in sorted(config.mounts, key=lambda mount: -len(mount.target)):
        target = mount.target.rstrip("/")
        if path == target or path.startswith(f"{target}/"):
            return f"{mount.source}{path[len(target) :]}"
    return path

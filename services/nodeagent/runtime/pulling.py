"""Applies imagePullPolicy in runtimes that have an image store, and reports pull events.

Source: kubelet, pkg/kubelet/images/image_manager.go.
"""

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from pybernetes.contracts.forgiven import FORGIVEN
from pybernetes.engine.core.logins import Login, matching
from pybernetes.engine.core.mirrors import mirrors_of
from pybernetes.engine.core.references import Reference, is_loaded
from pybernetes.engine.core.references import parse as parse_reference
from pybernetes.engine.images.docker_login import DockerLogin
from pybernetes.formats.platforms import architecture_mismatch
from pybernetes.machinery import diagnosed_messages

from ..core.images.sources import mirrors
from ..core.pods import forgiven
from ..core.pods.observed import Image
from .protocol import ContainerConfig, EmitEvent, StartError

MS_PER_S = 1000


class ImageStore(Protocol):
    """A runtime's image operations."""

    async def find_image(self, name: str) -> Image | None:
        """Look up an image by name."""
        ...

    async def pull_image(self, config: ContainerConfig, logins: Sequence[Login]) -> Image:
        """Pull a container's image, trying each login. Raises StartError."""
        ...


class Pulls:
    """Decides when a node pulls an image, and with which credentials."""

    def __init__(
        self,
        docker_login: Path | None,
        ignored_mirrors: Sequence[str] = (),
        *,
        keeps_local_images: bool = False,
    ) -> None:
        """`docker_login` locates the node's own Docker credentials, if they are to be used.

        `ignored_mirrors` is the value of --registry-mirrors if an external container engine does
        the pulls. Such an engine does not use these mirrors, so they only cause a warning.

        With `keeps_local_images`, `imagePullPolicy: Always` does not pull a built or loaded image.
        """
        self._keeps_local_images = keeps_local_images
        self._ignored_mirrors = mirrors(ignored_mirrors)
        self._docker_login = None if docker_login is None else DockerLogin(docker_login)

    async def ensure(self, store: ImageStore, config: ContainerConfig, emit: EmitEvent) -> Image:
        """Return a container's image, applying its imagePullPolicy. Raises StartError.

        Kubernetes: `EnsureImageExists`.
        """
        quoted_image = f'"{config.image}"'
        policy = config.pull_policy
        image = await store.find_image(config.image)
        is_local = image is not None and _is_local(config.image, image)
        if image is not None and (policy != "Always" or (is_local and self._keeps_local_images)):
            present_message = "already present on machine and can be accessed by the pod"
            emit("Pulled", f"Container image {quoted_image} {present_message}")
            if policy == "Always" and config.attempt == 0:
                emit(FORGIVEN, forgiven.unpulled_image(config.image))
            return image
        if policy == "Never":
            text = f"Container image {quoted_image} is not present with pull policy of Never"
            emit("ErrImageNeverPull", text)
            raise StartError("ErrImageNeverPull", text)
        reference = reference_of(config.image)
        emit("Pulling", f"Pulling image {quoted_image}")
        if is_local:
            cause = diagnosed_messages.format_local_image_ignored(config.image)
            fix = diagnosed_messages.USE_LOCAL_IMAGE
            emit(diagnosed_messages.LOCAL_IMAGE_IGNORED, f"{cause} {fix}.")
        self._warn_of_ignored_mirrors(reference, emit)
        started_s = asyncio.get_running_loop().time()
        logins = (*matching(reference, config.logins), *await self._node_logins(reference, emit))
        try:
            pulled = await store.pull_image(config, logins)
        except StartError as error:
            emit("Failed", f"Failed to pull image {quoted_image}: {error}")
            raise
        duration = _format_duration(asyncio.get_running_loop().time() - started_s)
        took = f"in {duration} ({duration} including waiting)"
        size = f"Image size: {pulled.size_bytes} bytes."
        emit("Pulled", f"Successfully pulled image {quoted_image} {took}. {size}")
        return pulled

    def _warn_of_ignored_mirrors(self, reference: Reference, emit: EmitEvent) -> None:
        if ignored := mirrors_of(reference.registry, self._ignored_mirrors):
            names = ", ".join(map(str, ignored))
            advice = "only the process runtime uses it; configure the container engine instead"
            emit("RegistryMirrorIgnored", f"Pulling without the mirror {names}: {advice}")

    async def _node_logins(self, reference: Reference, emit: EmitEvent) -> Sequence[Login]:
        if self._docker_login is None:
            return ()
        logins, error = await self._docker_login.find(reference)
        if error:
            text = f"Pulling without the Docker login for {reference.registry}: {error}"
            emit("FailedToRetrieveDockerLogin", text)
        return logins


def warn_of_architecture(name: str, architecture: str, emit: EmitEvent) -> None:
    """Report an image of another architecture. It is started anyway, for an emulator.

    Differs: a kubelet leaves only "exec format error" in the container's log.
    """
    if mismatch := architecture_mismatch(architecture):
        emit("ImageArchitectureMismatch", f'Container image "{name}" {mismatch}')


def reference_of(name: str) -> Reference:
    """Parse an image reference. Raises StartError with the kubelet's message."""
    try:
        return parse_reference(name)
    except ValueError as error:
        text = f'couldn\'t parse image name "{name}": {error}'
        raise StartError(
            "InvalidImageName",
            f'Failed to apply default image tag "{name}": {text}',
            event="InspectFailed",
        ) from error


def _is_local(name: str, image: Image) -> bool:
    """Return whether a tag stands for an image that was built or loaded, and not pulled."""
    reference = reference_of(name)
    return not reference.digest and is_loaded(reference, image.names)


def _format_duration(span_s: float) -> str:
    """Format a duration as Go does, to the millisecond: 250ms, 1.5s, 2m3.25s."""
    millis = round(span_s * MS_PER_S)
    if millis < MS_PER_S:
        return f"{millis}ms"
    minutes, rest = divmod(millis, 60 * MS_PER_S)
    seconds = f"{rest / MS_PER_S:g}s"
    return f"{minutes}m{seconds}" if minutes else seconds

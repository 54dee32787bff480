"""Applies imagePullPolicy in runtimes that have an image store, and reports pull events.

Source: kubelet, pkg/kubelet/images/image_manager.go.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from pybernetes.contracts.forgiven import FORGIVEN
from pybernetes.engine.core.logins import Login, key_of, matching
from pybernetes.engine.core.mirrors import mirrors_of
from pybernetes.engine.core.references import Reference, is_loaded
from pybernetes.engine.core.references import parse as parse_reference
from pybernetes.engine.images.docker_login import DockerLogin
from pybernetes.formats.platforms import architecture_mismatch

from ..core.images.sources import mirrors
from ..core.pods import forgiven
from ..core.pods.observed import Image
from .protocol import ContainerConfig, EmitEvent, StartError

MS_PER_S = 1000
VERIFIED_MAX = 1024
"""How many pulls by digest are remembered; an older one costs another request."""


class ImageStore(Protocol):
    """A runtime's image operations."""

    @property
    def checks_access(self) -> bool:
        """Whether `find_image` hides an image that the pod's credentials may not pull."""
        ...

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
        may_skip: bool = True,
    ) -> None:
        """`docker_login` locates the node's own Docker credentials, if they are to be used.

        `ignored_mirrors` is the value of --registry-mirrors if an external container engine does
        the pulls. Such an engine does not use these mirrors, so they only cause a warning.

        Without `may_skip`, `imagePullPolicy: Always` asks the registry for every image.
        """
        self._may_skip = may_skip
        self._ignored_mirrors = mirrors(ignored_mirrors)
        self._docker_login = None if docker_login is None else DockerLogin(docker_login)
        self._pulls_by_digest: deque[tuple[Reference, frozenset[str]]] = deque(maxlen=VERIFIED_MAX)
        """Each reference that was pulled by digest, and the keys of its pod's credentials."""

    async def ensure(self, store: ImageStore, config: ContainerConfig, emit: EmitEvent) -> Image:
        """Return a container's image, applying its imagePullPolicy. Raises StartError.

        Kubernetes: `EnsureImageExists`.
        """
        quoted_image = f'"{config.image}"'
        policy = config.pull_policy
        image = await store.find_image(config.image)
        if image is not None and (policy != "Always" or self._can_skip_pull(store, config, image)):
            present_message = "already present on machine and can be accessed by the pod"
            emit("Pulled", f"Container image {quoted_image} {present_message}")
            if policy == "Always" and config.attempt == 0 and not reference_of(config.image).digest:
                emit(FORGIVEN, forgiven.unpulled_image(config.image))
            return image
        if policy == "Never":
            text = f"Container image {quoted_image} is not present with pull policy of Never"
            emit("ErrImageNeverPull", text)
            raise StartError("ErrImageNeverPull", text)
        reference = reference_of(config.image)
        emit("Pulling", f"Pulling image {quoted_image}")
        self._warn_of_ignored_mirrors(reference, emit)
        started_s = asyncio.get_running_loop().time()
        logins = (*matching(reference, config.logins), *await self._node_logins(reference, emit))
        try:
            pulled = await store.pull_image(config, logins)
        except StartError as error:
            emit("Failed", f"Failed to pull image {quoted_image}: {error}")
            raise
        if reference.digest:
            self._pulls_by_digest.append((reference, _credential_keys(reference, config)))
        duration = _format_duration(asyncio.get_running_loop().time() - started_s)
        took = f"in {duration} ({duration} including waiting)"
        size = f"Image size: {pulled.size_bytes} bytes."
        emit("Pulled", f"Successfully pulled image {quoted_image} {took}. {size}")
        return pulled

    def _can_skip_pull(self, store: ImageStore, config: ContainerConfig, image: Image) -> bool:
        """Return whether `imagePullPolicy: Always` can skip the pull of an image that is present.

        That holds for an image that was built or loaded locally. Differs: it also
        holds for an image named by digest, if the pod may access it: either the store has checked
        that, or the pod has all the credentials of an earlier pull.
        """
        if not self._may_skip:
            return False
        reference = reference_of(config.image)
        if not reference.digest:
            return is_loaded(reference, image.names)
        keys = _credential_keys(reference, config)
        return store.checks_access or any(
            pulled_reference == reference and keys_at_pull <= keys
            for pulled_reference, keys_at_pull in self._pulls_by_digest
        )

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


def _credential_keys(reference: Reference, config: ContainerConfig) -> frozenset[str]:
    """Return a fingerprint of each of the pod's logins that applies to this image."""
    return frozenset(map(key_of, matching(reference, config.logins)))


def _format_duration(span_s: float) -> str:
    """Format a duration as Go does, to the millisecond: 250ms, 1.5s, 2m3.25s."""
    millis = round(span_s * MS_PER_S)
    if millis < MS_PER_S:
        return f"{millis}ms"
    minutes, rest = divmod(millis, 60 * MS_PER_S)
    seconds = f"{rest / MS_PER_S:g}s"
    return f"{minutes}m{seconds}" if minutes else seconds

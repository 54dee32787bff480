"""Applies imagePullPolicy in runtimes that have an image store, and reports pull events.

Source: kubelet, pkg/kubelet/images/image_manager.go.
"""

import asyncio
from typing import Protocol

from ..core.pods.observed import Image
from .protocol import ContainerConfig, EmitEvent, StartError

MILLI = 1000


class ImageStore(Protocol):
    """A runtime's image operations."""

    async def find_image(self, name: str) -> Image | None:
        """Look up an image by name."""
        ...

    async def pull_image(self, config: ContainerConfig) -> Image:
        """Pull a container's image. Raises StartError with the registry's error."""
        ...


async def ensure_image(store: ImageStore, config: ContainerConfig, emit: EmitEvent) -> Image:
    """Return a container's image, applying its imagePullPolicy. Raises StartError."""
    name, policy = f'"{config.image}"', config.pull_policy or "IfNotPresent"
    image = None if policy == "Always" else await store.find_image(config.image)
    if image is not None:
        present_message = "already present on machine and can be accessed by the pod"
        emit("Pulled", f"Container image {name} {present_message}")
        return image
    if policy == "Never":
        text = f"Container image {name} is not present with pull policy of Never"
        emit("ErrImageNeverPull", text)
        raise StartError("ErrImageNeverPull", text)
    emit("Pulling", f"Pulling image {name}")
    started_s = asyncio.get_running_loop().time()
    try:
        pulled = await store.pull_image(config)
    except StartError as error:
        emit("Failed", f"Failed to pull image {name}: {error}")
        raise
    duration = _seconds(asyncio.get_running_loop().time() - started_s)
    size = f"Image size: {pulled.size_bytes} bytes."
    emit(
        "Pulled",
        f"Successfully pulled image {name} in {duration} ({duration} including waiting). {size}",
    )
    return pulled


def _seconds(span_s: float) -> str:
    """Format a duration as Go does, to the millisecond: 250ms, 1.5s, 2m3.25s."""
    millis = round(span_s * MILLI)
    if millis < MILLI:
        return f"{millis}ms"
    minutes, rest = divmod(millis, 60 * MILLI)
    return f"{f'{minutes}m' if minutes else ''}{rest / MILLI:g}s"

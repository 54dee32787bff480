"""The images of a CRI runtime."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import grpc

from pybernetes.engine.core.logins import Login
from pybernetes.rpc.cri import v1_pb2 as pb
from pybernetes.rpc.cri import v1_pb2_grpc as pb_grpc

from ...core.pods.observed import Image
from ..protocol import ContainerConfig, StartError
from ..pulling import reference_of
from .client import CALL_TIMEOUT_S
from .messages import image_of

PULL_TIMEOUT_S = 3600.0
"""The image pull timeout. A pull reports no progress; the runtime aborts a stalled one itself."""


class CriImages:
    """The client of the CRI image service."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._stub = pb_grpc.ImageServiceStub(channel)
        self.sandbox_image = ""
        """The pause image, which older containerd versions report but do not pin."""

    async def folder(self) -> Path | None:
        """Return the runtime's image directory; None if it is not on this host."""
        response = await self._stub.ImageFsInfo(pb.ImageFsInfoRequest(), timeout=CALL_TIMEOUT_S)
        paths = (Path(usage.fs_id.mountpoint) for usage in response.image_filesystems)
        return next((path for path in paths if path.is_absolute() and path.is_dir()), None)

    async def list(self) -> list[Image]:
        """Return all images. The pause image is marked as pinned, so that it is never collected."""
        response = await self._stub.ListImages(pb.ListImagesRequest(), timeout=CALL_TIMEOUT_S)
        sandbox = await self.find_image(self.sandbox_image) if self.sandbox_image else None
        images = map(image_of, response.images)
        return [
            replace(image, pinned=True) if sandbox and image.id == sandbox.id else image
            for image in images
        ]

    async def remove(self, id: str) -> None:
        """Remove an image; the caller must check that it is unused."""
        request = pb.RemoveImageRequest(image=pb.ImageSpec(image=id))
        await self._stub.RemoveImage(request, timeout=CALL_TIMEOUT_S)

    async def find_image(self, name: str) -> Image | None:
        """Look up an image by name. Raises StartError for an invalid name."""
        request = pb.ImageStatusRequest(image=pb.ImageSpec(image=str(reference_of(name))))
        response = await self._stub.ImageStatus(request, timeout=CALL_TIMEOUT_S)
        return image_of(response.image) if response.HasField("image") else None

    async def pull_image(self, config: ContainerConfig, logins: Sequence[Login] = ()) -> Image:
        """Pull a container's image. Raises StartError with the runtime's error."""
        reference = reference_of(config.image)
        failure = ""
        for login in logins or (None,):  # without logins, try once anonymously
            request = pb.PullImageRequest(image=pb.ImageSpec(image=str(reference)))
            if login is not None:
                request.auth.username = login.user
                request.auth.password = login.password
                request.auth.identity_token = login.token
            try:
                await self._stub.PullImage(request, timeout=PULL_TIMEOUT_S)
            except grpc.aio.AioRpcError as error:
                failure = error.details() or error.code().name
                continue
            if image := await self.find_image(config.image):
                return image
            failure = f"{config.image} was removed right after it was pulled"
        raise StartError("ErrImagePull", failure)

"""Finds, lists and pulls Docker images."""

import asyncio
import base64
import platform
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import aiohttp
import orjson

from pybernetes.engine.core.logins import Login
from pybernetes.engine.core.manifests import ImageError
from pybernetes.engine.core.references import parse as parse_reference
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.uninterrupted import finish, in_thread

from ...core.pods.observed import Image
from ..protocol import ContainerConfig, StartError
from ..pulling import reference_of
from . import loaded, pause
from .containers import CREATE_TIMEOUT_S
from .engine import BAD_REQUEST, CONFLICT, NOT_FOUND, Docker, DockerError

PULL_TIMEOUT = aiohttp.ClientTimeout(total=None, sock_read=300.0)
"""Idle timeout of a pull; the engine streams progress for every layer."""


OVERLAY_DRIVER = "overlay2"
"""The storage driver that keeps each layer in a directory."""


class DockerImages:
    """Image operations on the Docker engine."""

    def __init__(self, docker: Docker, image_store: Path) -> None:
        self._docker = docker
        self._image_store = image_store
        self._status_ids: dict[str, str] = {}
        """Cached `imageID` values for container statuses, by the immutable image ID."""
        self._users: dict[str, str] = {}
        """Cached users of the images that Docker describes incompletely, by image ID."""

    async def list(self) -> list[Image]:
        return [_parse_image(details) for details in await self._docker.images.list()]

    async def remove(self, id: str) -> None:
        """Remove an image unless a container uses it."""
        try:
            await self._docker.images.delete(id)
        except DockerError as error:
            if error.status not in (NOT_FOUND, CONFLICT):
                raise

    async def find_image(self, name: str) -> Image | None:
        """Look up an image by name; None if it is absent.

        Callers tell an image from `pybernetes build` or `load` from a pulled one by its lack of a
        repository digest (`NAME@sha256:...`). Docker may give it one, which is removed here.
        """
        image = await self._inspect(name)
        if image is None or not await in_thread(self._is_loaded, name, image.id):
            return image
        return replace(image, names=tuple(alias for alias in image.names if "@" not in alias))

    def _is_loaded(self, name: str, image_id: str) -> bool:
        """Whether `pybernetes build` or `load` has recorded this image in `_image_store`."""
        try:
            reference = parse_reference(name)
        except ValueError:  # Docker also finds an image by its ID
            return False
        return loaded.is_recorded(self._image_store, reference, image_id)

    async def _inspect(self, name: str) -> Image | None:
        """Return an image as Docker describes it; None if it is absent."""
        try:
            details = await self._docker.images.inspect(name)
            image = _parse_image(details)
            if details.get("Os"):  # only an incomplete description lacks it
                return image
            return replace(image, user=await self._user_of_incomplete(image.id))
        except DockerError as error:
            if error.status == BAD_REQUEST:
                raise StartError("InvalidImageName", error.message) from error
            if error.status != NOT_FOUND:
                raise
        return None

    async def _user_of_incomplete(self, id: str) -> str:
        """Return the `USER` of an image for which Docker reports an empty configuration.

        The containerd image store does that if a pull has skipped a layer that it had unpacked
        from another blob. A container still gets the image's configuration.
        """
        if id not in self._users:
            # The temporary container must be removed even after a cancellation.
            self._users[id] = await finish(self._read_user_from_container(id))
        return self._users[id]

    async def _read_user_from_container(self, id: str) -> str:
        """Read an image's `USER` from a temporary container that is never started."""
        try:
            async with asyncio.timeout(CREATE_TIMEOUT_S):
                container = await self._docker.containers.create({"Image": id, "Cmd": ["none"]})
                try:
                    return str((await container.show())["Config"]["User"])
                finally:
                    await container.delete(v=True)
        except DockerError as error:
            text = f"cannot read the configuration of image {id}: {error.message}"
            raise StartError("ImageInspectError", text) from error

    async def pull_image(self, config: ContainerConfig, logins: Sequence[Login] = ()) -> Image:
        """Pull a container's image, trying each login in turn, or anonymously if there is none.

        Raises StartError with Docker's last error.
        """
        reference = reference_of(config.image)
        failure = ""
        for login in logins or (None,):
            failure = await self._try_pull(str(reference), reference.registry, login)
            if not failure and (image := await self.find_image(config.image)):
                return image
        raise StartError(
            "ErrImagePull", failure or f"{config.image} was removed right after it was pulled"
        )

    async def layers(self, id: str, copies: Path) -> Sequence[Path]:
        """Return an image's layer directories, topmost first. Raises StartError.

        If the engine exposes no directories, as with the containerd image store, the image is
        unpacked below `copies`.
        """
        driver = (await self._docker.images.inspect(id)).get("GraphDriver") or {}
        if driver.get("Name") != OVERLAY_DRIVER:
            return await self.unpack(id, copies)
        data = driver["Data"]
        lower = data.get("LowerDir", "").split(":")
        return [Path(path) for path in (data["UpperDir"], *lower) if path]

    async def unpack(self, id: str, directory: Path) -> Sequence[Path]:
        """Return an image's layer directories, for an image volume. Raises StartError.

        The first call exports the image from Docker and unpacks it into a private store in
        `directory`. Later calls find it there.
        """
        from pybernetes.engine.images.archives import load  # imported lazily: few nodes need it
        from pybernetes.engine.images.store import UnpackingStore

        store = UnpackingStore(directory, REAL_OWNERS)
        _algorithm, _, digest = id.partition(":")
        name = f"localhost/volume:{digest}"
        await in_thread(store.open, may_share=False)
        if (stored := await in_thread(store.find_intact, name)) is None:
            archive = directory / "export.tar"
            try:
                await self._export(id, archive)
                await load(store, archive, platform.machine(), name)
            except (DockerError, ImageError, OSError) as error:
                text = f"cannot unpack image {id} as a volume: {error}"
                raise StartError("CreateContainerError", text) from error
            finally:
                archive.unlink(missing_ok=True)
            stored = store.find(name)
            assert stored is not None  # `load` has just tagged it
        return [store.layer(layer) for layer in stored.layers]

    async def _export(self, id: str, path: Path) -> None:
        query = self._docker._query(f"images/{id}/get", timeout=PULL_TIMEOUT)
        with await in_thread(path.open, "wb") as file:
            async with query as response, response:
                async for data in response.content.iter_any():
                    await in_thread(file.write, data)

    async def status_image_id(self, id: str) -> str:
        """Return the `imageID` for a container status, in the format of cri-dockerd."""
        if id not in self._status_ids:
            digests: Sequence[str] = ()
            with suppress(DockerError):  # the image was removed while in use
                digests = (await self._docker.images.inspect(id))["RepoDigests"] or ()
            self._status_ids[id] = (
                f"docker-pullable://{digests[0]}" if digests else f"docker://{id}"
            )
        return self._status_ids[id]

    async def ensure_pause(self) -> None:
        """Load the pause image unless it is present."""
        if await self._inspect(pause.IMAGE):
            return
        query = self._docker._query(
            "images/load",
            "POST",
            params={"quiet": "1"},
            headers={"Content-Type": "application/x-tar"},
            data=pause.archive(platform.machine()),
        )
        async with query as response, response:
            body = await response.text()
        if not await self._inspect(pause.IMAGE):  # the HTTP status is sent before the load starts
            raise OSError(f"Docker cannot load {pause.IMAGE}: {body.strip()}")

    async def _try_pull(self, name: str, registry: str, login: Login | None) -> str:
        """Pull an image; return the error message, or "" on success."""
        headers = {"X-Registry-Auth": _auth_header(registry, login)} if login else {}
        query = self._docker._query(
            "images/create",
            "POST",
            params={"fromImage": name},
            headers=headers,
            timeout=PULL_TIMEOUT,
        )
        try:
            async with query as response, response:
                # The HTTP status is sent before the pull starts, so errors are in the body.
                async for line in response.content:
                    if error := pull_error(orjson.loads(line)):
                        return error
        except DockerError as error:
            return str(error.message)
        return ""


def pull_error(progress: dict[str, Any]) -> str:
    """Return the error in a line of a pull's progress, if any; API 1.48 deprecates `error`."""
    return str((progress.get("errorDetail") or {}).get("message") or progress.get("error") or "")


def _auth_header(registry: str, login: Login) -> str:
    tree = {"username": login.user, "password": login.password, "serveraddress": registry}
    if login.token:
        tree["identitytoken"] = login.token
    return base64.urlsafe_b64encode(orjson.dumps(tree)).decode()


def _parse_image(details: dict[str, Any]) -> Image:
    """Convert Docker's image JSON to an Image, dropping `<none>` names."""
    names = (*(details["RepoTags"] or ()), *(details["RepoDigests"] or ()))
    return Image(
        id=details["Id"],
        names=tuple(name for name in names if "<none>" not in name),
        size_bytes=details["Size"],
        user=(details.get("Config") or {}).get("User", ""),
        architecture=details.get("Architecture", ""),
    )

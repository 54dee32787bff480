"""Finds an image on this machine for `load`: one that we have built, Docker's or Podman's.

If we and an engine both have the name, the image that got it last wins. Podman is asked only if
Docker lacks the name, or if the image is for a cluster on Docker.
"""

import json
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.engine.core import references
from pybernetes.engine.core.manifests import ImageError
from pybernetes.engine.images import archives, built, location, save
from pybernetes.engine.images.built import BuiltImage
from pybernetes.engine.images.layer_store import LayerStore
from pybernetes.linux.temporary import temporary_directory
from pybernetes.primitives.dataclass import dataclass

ENGINES = ("docker", "podman")
"""The container engines that may have locally built images."""
BUILDER = "`pybernetes build`"
EPOCH = datetime.fromtimestamp(0, UTC)


@dataclass(frozen=True, slots=True)
class EngineImage:
    """An image of Docker or Podman. The methods raise ClusterError."""

    engine: str
    name: str
    """A name or an ID, as the user has typed it."""

    def inspect(self, field: str) -> str:
        """Return a field of `image inspect`, such as `Id`."""
        template = f"--format={{{{.{field}}}}}"
        return run_tool(self.engine, "image", "inspect", template, "--", self.name).strip()

    def named_at(self) -> datetime:
        """Return when the image was last tagged, or else when it was created."""
        output = run_tool(self.engine, "image", "inspect", "--", self.name)
        try:
            (details,) = json.loads(output)
            # A cached or reproducible build has an old `Created`. Only Docker has the other time.
            times = (details.get("Created"), details.get("Metadata", {}).get("LastTagTime"))
            return max([EPOCH, *(datetime.fromisoformat(time) for time in times if time)])
        except ValueError as error:
            raise ClusterError(f"{self.engine} image inspect {self.name}: {error}") from error

    def save(self, archive: Path) -> None:
        """Write the image to an archive."""
        run_tool(self.engine, "image", "save", "--output", str(archive), self.name)


def choose(
    name: str,
    spec: ClusterSpec | None,
    report: Callable[[str], None],
    *,
    is_for_docker: bool = False,
) -> BuiltImage | EngineImage | None:
    """Return the image that a name stands for, and report the choice if there was one.

    `spec` is the cluster that will get the image. Raises ClusterError.
    """
    candidates: list[BuiltImage | EngineImage] = []
    for engine in ENGINES:
        if in_engine := find_in_engine(engine, name):
            candidates.append(in_engine)
            # For a cluster on Docker, Docker's image may be only an earlier load of Podman's.
            if not is_for_docker:
                break
    try:
        if built_image := _find_built(name, spec):
            candidates.append(built_image)
    except ImageError as error:
        if not candidates:
            raise ClusterError(f"{name}: {error}") from error
        report(f"Warning: {name} from {BUILDER} is not used: {error}.")
    if len(candidates) <= 1:
        return next(iter(candidates), None)
    offers = [_offer(image) for image in candidates]
    newest, *older = sorted(offers, key=attrgetter("named_at"), reverse=True)
    report(f"Taking {name} from {newest}, not the older one from {' or '.join(map(str, older))}.")
    return newest.image


class _Offer(NamedTuple):
    """An image that competes with others of the same name."""

    image: BuiltImage | EngineImage
    origin: str
    named_at: datetime

    def __str__(self) -> str:
        return f"{self.origin} ({self.named_at.astimezone():%Y-%m-%d %H:%M:%S})"


def _offer(image: BuiltImage | EngineImage) -> _Offer:
    if isinstance(image, BuiltImage):
        return _Offer(image, BUILDER, image.built_at)
    return _Offer(image, image.engine.title(), image.named_at())


def _find_built(name: str, spec: ClusterSpec | None) -> BuiltImage | None:
    """Return our last build of a name. Raises ImageError if the user's image is damaged."""
    try:
        full_name = str(references.parse(name))
    except ValueError:  # it may be a path, or an ID of an engine
        return None
    user_images = built.open_user_images()
    stores = [user_images, built.cluster_builds(user_images.layers)] if user_images else []
    if spec:  # its builds may have used a layer store of its own
        layer_directory = location.chosen(spec.image_store) or spec.image_store
        stores.append(built.cluster_builds(LayerStore(layer_directory)))
    image = built.find(full_name, stores)
    if image is None and user_images and user_images.has_name(full_name):
        raise ImageError(built.DAMAGED)
    return image


def find_in_engine(engine: str, name: str) -> EngineImage | None:
    """Return an engine's image; None also if the engine is not installed or not running."""
    if shutil.which(engine) is None:
        return None
    command = (engine, "image", "inspect", "--", name)
    is_present = subprocess.run(command, capture_output=True, check=False).returncode == 0
    return EngineImage(engine, name) if is_present else None


def is_archive(path: Path) -> bool:
    """Return whether a path may be an archive. A directory without an image's index is not."""
    if path.is_dir():
        return (path / archives.OCI_INDEX).exists() or (path / archives.DOCKER_LIST).exists()
    return path.exists()


@contextmanager
def saved(image: BuiltImage | EngineImage) -> Iterator[Path]:
    """Yield a temporary archive of an image. Raises ClusterError."""
    with temporary_directory() as directory:
        archive = directory / "image.tar"
        if isinstance(image, EngineImage):
            image.save(archive)
        else:
            try:
                save.save(image.store, image.image.id, [image.name], archive)
            except ImageError as error:
                raise ClusterError(f"{image.name}: {error}") from error
        yield archive


def describe_missing(source: str) -> str:
    """Return the error for a source that is no file, and that `choose` has not found."""
    places = [BUILDER, *(engine.title() for engine in ENGINES if shutil.which(engine))]
    return (
        f"{source} is neither a file nor an image of this machine (looked in: {', '.join(places)})"
    )


def qualified(name: str) -> str:
    """Return an image's fully qualified name. Raises ClusterError."""
    try:
        return str(references.parse(name))
    except ValueError as error:
        raise ClusterError(f"{name}: {error}") from error


def run_tool(*command: str) -> str:
    """Run the client of a container engine, and return its output. Raises ClusterError."""
    try:
        result = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError as error:
        raise ClusterError(f"{command[0]} is not installed") from error
    if result.returncode != 0:
        raise ClusterError(f"{' '.join(command[:2])}: {result.stderr.strip()}")
    return result.stdout

"""Finds an image on this machine for the command `pybernetes load`.

The image may come from `pybernetes build`, or from an engine. If several have an image with the
name, the most recently tagged one wins.
"""

import json
import shutil
import subprocess
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from itertools import islice
from operator import attrgetter
from pathlib import Path
from typing import Any, NamedTuple

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.engine.core import references
from pybernetes.engine.core.manifests import ImageError
from pybernetes.engine.images import archives, built, location, save
from pybernetes.engine.images.built import BuiltImage
from pybernetes.engine.images.layer_store import LayerStore
from pybernetes.linux.presence import exists, is_dir
from pybernetes.linux.temporary import temporary_directory

ENGINES = ("docker", "podman")
"""The container engines that may have locally built images."""
BUILD_COMMAND = "`pybernetes build`"
"""What messages call the origin of a `BuiltImage`."""
UNIX_EPOCH = datetime.fromtimestamp(0, UTC)


class EngineImage:
    """An image of Docker or Podman, which is inspected only once. Methods raise ClusterError."""

    def __init__(self, engine: str, name: str) -> None:
        self.engine = engine
        self.name = name
        """A name or an ID, as the user has typed it."""
        self._inspect_output: str | None = None

    def exists(self) -> bool:
        """Return whether the engine is installed, is running and has the image."""
        if shutil.which(self.engine) is None:
            return False
        try:
            self._inspect()
        except ClusterError:
            return False
        return True

    def id(self) -> str:
        """Return the digest by which the engine identifies the image."""
        return str(self._details()["Id"])

    def architecture(self) -> str:
        """Return the image's CPU architecture, such as `amd64`; empty if it names none."""
        return str(self._details().get("Architecture", ""))

    def named_at(self) -> datetime:
        """Return when the image was last tagged, or else when it was created."""
        details = self._details()
        # A cached or reproducible build has an old `Created`. Only Docker has `LastTagTime`.
        times = (details.get("Created"), details.get("Metadata", {}).get("LastTagTime"))
        try:
            return max([UNIX_EPOCH, *(datetime.fromisoformat(time) for time in times if time)])
        except ValueError as error:
            raise self._invalid_output(error) from error

    def save(self, archive: Path) -> None:
        """Write the image to an archive."""
        run_tool(self.engine, "image", "save", "--output", str(archive), self.name)

    def _inspect(self) -> str:
        if self._inspect_output is None:
            self._inspect_output = run_tool(self.engine, "image", "inspect", "--", self.name)
        return self._inspect_output

    def _details(self) -> Any:
        output = self._inspect()
        try:
            (details,) = json.loads(output)
        except ValueError as error:
            raise self._invalid_output(error) from error
        return details

    def _invalid_output(self, error: ValueError) -> ClusterError:
        return ClusterError(f"{self.engine} image inspect {self.name}: {error}")


def choose(
    name: str, spec: ClusterSpec | None, report: Callable[[str], None]
) -> BuiltImage | EngineImage | None:
    """Return the image that a name stands for, if any. Podman is asked only if Docker lacks it.

    `spec` is the cluster that will get the image. Raises ClusterError.
    """
    in_first_engine = islice(find_in_engines(name), 1)
    return choose_newest(name, in_first_engine, spec, report)


def choose_newest(
    name: str,
    engine_images: Iterable[EngineImage],
    spec: ClusterSpec | None,
    report: Callable[[str], None],
) -> BuiltImage | EngineImage | None:
    """Return the newest of `engine_images` and our own build of a name; None if there is none.

    If there are several, `report` is told which one was taken. Raises ClusterError.
    """
    images: list[BuiltImage | EngineImage] = list(engine_images)
    try:
        if built_image := _find_built(name, spec):
            images.append(built_image)
    except ImageError as error:
        if not images:
            raise ClusterError(f"{name}: {error}") from error
        report(f"Warning: {name} from {BUILD_COMMAND} is not used: {error}.")
    if len(images) <= 1:
        return next(iter(images), None)
    candidates = [_as_candidate(image) for image in images]
    newest, *older = sorted(candidates, key=attrgetter("named_at"), reverse=True)
    report(f"Taking {name} from {newest}, not the older one from {' or '.join(map(str, older))}.")
    return newest.image


class _Candidate(NamedTuple):
    """An image that competes with others of the same name."""

    image: BuiltImage | EngineImage
    origin: str
    named_at: datetime

    def __str__(self) -> str:
        return f"{self.origin} ({self.named_at.astimezone():%Y-%m-%d %H:%M:%S})"


def _as_candidate(image: BuiltImage | EngineImage) -> _Candidate:
    if isinstance(image, BuiltImage):
        return _Candidate(image, BUILD_COMMAND, image.built_at)
    return _Candidate(image, image.engine.title(), image.named_at())


def _find_built(name: str, spec: ClusterSpec | None) -> BuiltImage | None:
    """Return the last image that `pybernetes build` made under a name, if any.

    Builds are recorded in two places: among the user's images, and as "cluster builds" if they were
    made for a cluster. Raises ImageError if the only match is a damaged user image.
    """
    try:
        full_name = str(references.parse(name))
    except ValueError:  # it may be a path, or an ID of an engine
        return None
    user_images = built.open_user_images()
    stores = [user_images, built.cluster_builds(user_images.layers)] if user_images else []
    if spec:  # this cluster may keep its layers, and so its builds, in a private directory
        layer_directory = location.chosen(spec.image_store) or spec.image_store
        stores.append(built.cluster_builds(LayerStore(layer_directory)))
    image = built.find(full_name, stores)
    if image is None and user_images and user_images.has_name(full_name):
        raise ImageError(built.DAMAGED)
    return image


def find_in_engines(name: str) -> Iterator[EngineImage]:
    """Yield the image called `name` from each engine that has it, asking them lazily."""
    for engine in ENGINES:
        image = EngineImage(engine, name)
        if image.exists():
            yield image


def is_archive(path: Path) -> bool:
    """Return whether a path may be an archive. A directory without an image's index is not."""
    if is_dir(path):
        return exists(path / archives.OCI_INDEX) or exists(path / archives.DOCKER_LIST)
    return exists(path)


@contextmanager
def temporary_archive(image: BuiltImage | EngineImage) -> Iterator[Path]:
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
    places = [BUILD_COMMAND, *(engine.title() for engine in ENGINES if shutil.which(engine))]
    return (
        f"{source} is neither a file nor an image of this machine (looked in: {', '.join(places)})"
    )


def qualified_name(name: str) -> str:
    """Return an image's fully qualified name. Raises ClusterError."""
    try:
        return str(references.parse(name))
    except ValueError as error:
        raise ClusterError(f"{name}: {error}") from error


def run_tool(*command: str) -> str:
    """Run the client of a container engine, and return its output. Raises ClusterError."""
    try:
        result = subprocess.run(
            command, capture_output=True, text=True, errors="replace", check=False
        )
    except FileNotFoundError as error:
        raise ClusterError(f"{command[0]} is not installed") from error
    if result.returncode != 0:
        raise ClusterError(f"{' '.join(command[:2])}: {result.stderr.strip()}")
    return result.stdout

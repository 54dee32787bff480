"""Tells a cluster's nodes on Docker which images were loaded, so that they do not pull them."""

from collections.abc import Iterable

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.engine.core.references import parse
from pybernetes.services.nodeagent.runtime.docker import loaded

from .local_images import EngineImage


def record_loaded(spec: ClusterSpec, images: Iterable[EngineImage]) -> None:
    """Record the name and the current ID of each of these Docker images. Raises ClusterError."""
    for image in images:
        try:
            reference = parse(image.name)
        except ValueError:  # the image has only an ID
            continue
        image_id = image.id()
        try:
            loaded.record(spec.image_store, reference, image_id)
        except OSError as error:
            raise ClusterError(f"cannot record that {image.name} is loaded: {error}") from error

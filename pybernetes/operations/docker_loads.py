"""Tells a cluster's nodes on Docker which images were loaded, so that they do not pull them."""

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.engine.core.references import parse
from pybernetes.services.nodeagent.runtime.docker import loaded

from .local_images import EngineImage


def record_loaded(spec: ClusterSpec, names: list[str]) -> None:
    """Record the images that these names have in Docker. Raises ClusterError."""
    for name in names:
        try:
            reference = parse(name)
        except ValueError:  # an image's ID
            continue
        image_id = EngineImage("docker", name).inspect("Id")
        try:
            loaded.record(spec.image_store, reference, image_id)
        except OSError as error:
            raise ClusterError(f"cannot record that {name} is loaded: {error}") from error

"""A program that gives a cluster an image of another cluster, for the pytest plugin.

Its arguments are the other cluster's image store, the image's name, and the data directory.
"""

import sys
from pathlib import Path

from pybernetes.cluster.spec import ClusterError, load
from pybernetes.engine.core.manifests import ImageError
from pybernetes.engine.images.built import BuiltImage
from pybernetes.engine.images.store import Store

from . import loading
from .local_images import UNIX_EPOCH, qualified_name


def copy_image(origin: Store, name: str, data_dir: Path) -> None:
    """Load an image of `origin` into a cluster. Raises ClusterError, ImageError, OSError."""
    spec = load(data_dir)
    if spec is None:
        raise ClusterError(f"there is no cluster in {data_dir}")
    full_name = qualified_name(name)
    if image := origin.find(full_name):
        local_image = BuiltImage(full_name, origin, image, built_at=UNIX_EPOCH)
        loading.load_local_image(spec, loading.require_images(spec), local_image, new_name="")
    else:  # the other cluster keeps its images in Docker
        loading.load_image(spec, name, name="", may_be_file=False)


def main() -> None:
    store, name, data_dir = sys.argv[1:]
    try:
        copy_image(Store(Path(store)), name, Path(data_dir))
    except (ClusterError, ImageError, OSError) as error:
        sys.exit(f"cannot copy the image {name} from another cluster of this run: {error}")


if __name__ == "__main__":
    main()

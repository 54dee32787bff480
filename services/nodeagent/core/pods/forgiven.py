"""The messages about the two faults of a pod that a node hides with `--no-strict`. Pure.

Each names the cause and a fix. See `pybernetes.contracts.forgiven`.
"""

from collections.abc import Iterator, Sequence


def unpulled_image(image: str) -> str:
    """Describe a local image that runs although its policy asks for a pull."""
    return (
        f'On Kubernetes, image "{image}" would be pulled, and the pod would not start unless the'
        " registry has it: imagePullPolicy is Always, the default for the tag latest, but the image"
        " was built or loaded locally. Set imagePullPolicy: IfNotPresent."
    )


def mount_above(path: str, mounted: Sequence[str]) -> str:
    """Return the nearest mount point above a path; empty if there is none."""
    parents = [target for target in mounted if path.startswith(f"{target.rstrip('/')}/")]
    return max(parents, key=len, default="")


def nested_image_volumes(declared: Sequence[str], mounted: Sequence[str]) -> Iterator[str]:
    """Describe each VOLUME of an image whose files are kept by a mount above it."""
    for path in declared:
        if parent := mount_above(path, mounted):
            yield (
                f"On Kubernetes, the files in {path} would be lost at each restart: the image"
                f" declares that path as a VOLUME, which covers the volume at"
                f" {parent}. Mount the volume at {path}."
            )

"""Finds the ConfigMaps and Secrets that a pod's containers and volumes read.

The functions take a typed PodSpec.
"""

from collections.abc import Iterator
from typing import Any


def references(spec: Any) -> Iterator[tuple[str, str, Any]]:
    """Yield the kind and name of each object, with the selector or volume source that names it."""
    for config_map, secret in _sources(spec):
        if config_map is not None:
            yield "ConfigMap", config_map.name, config_map
        if secret is not None:
            is_volume = hasattr(secret, "secret_name")
            yield "Secret", secret.secret_name if is_volume else secret.name, secret


def _sources(spec: Any) -> Iterator[tuple[Any, Any]]:
    """Yield the ConfigMap field and the Secret field of each place that has them; often None."""
    for volume in spec.volumes:
        yield volume.config_map, volume.secret
    for volume in spec.volumes:
        if volume.projected:
            for projection in volume.projected.sources:
                yield projection.config_map, projection.secret
    for container in (*spec.init_containers, *spec.containers, *spec.ephemeral_containers):
        for variable in container.env:
            if variable.value_from:
                yield variable.value_from.config_map_key_ref, variable.value_from.secret_key_ref
        for source in container.env_from:
            yield source.config_map_ref, source.secret_ref

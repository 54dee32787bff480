"""Finds the ConfigMaps and Secrets that a pod's containers and volumes read.

A PodSpec is the typed view of `pybernetes.api`, which this layer may not import.
"""

from collections.abc import Iterator
from typing import Any


def references(spec: Any) -> Iterator[tuple[str, str, Any]]:
    """Yield the kind and name of each object, with the selector or volume source that names it."""
    projected = (x for each in spec.volumes if each.projected for x in each.projected.sources)
    pairs = [(each.config_map, each.secret) for each in (*spec.volumes, *projected)]
    for container in (*spec.init_containers, *spec.containers, *spec.ephemeral_containers):
        values = filter(None, (each.value_from for each in container.env))
        pairs += ((each.config_map_key_ref, each.secret_key_ref) for each in values)
        pairs += ((each.config_map_ref, each.secret_ref) for each in container.env_from)
    for config_map, secret in pairs:
        if config_map is not None:
            yield "ConfigMap", config_map.name, config_map
        if secret is not None:
            is_volume = hasattr(secret, "secret_name")
            yield "Secret", secret.secret_name if is_volume else secret.name, secret

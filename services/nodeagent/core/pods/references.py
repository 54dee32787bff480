"""The API objects that a pod references and requires. Pure."""

from pybernetes.api.core_v1 import Pod

from ..volumes.ephemeral import all_containers


def referenced_names(pod: Pod) -> tuple[set[str], set[str]]:
    """Return the names of the ConfigMaps and of the Secrets that a pod refers to."""
    maps: set[str] = set()
    secrets: set[str] = set()
    for container in all_containers(pod):
        for source in container.env_from:
            maps |= {source.config_map_ref.name} if source.config_map_ref else set()
            secrets |= {source.secret_ref.name} if source.secret_ref else set()
        for variable in container.env:
            value_from = variable.value_from
            if value_from is not None and value_from.config_map_key_ref is not None:
                maps.add(value_from.config_map_key_ref.name)
            if value_from is not None and value_from.secret_key_ref is not None:
                secrets.add(value_from.secret_key_ref.name)
    for volume in pod.spec.volumes:
        maps |= {volume.config_map.name} if volume.config_map else set()
        secrets |= {volume.secret.secret_name} if volume.secret else set()
        for projection in volume.projected.sources if volume.projected else ():
            maps |= {projection.config_map.name} if projection.config_map else set()
            secrets |= {projection.secret.name} if projection.secret else set()
    return maps, secrets | {each.name for each in pod.spec.image_pull_secrets}

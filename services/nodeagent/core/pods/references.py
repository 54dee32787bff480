"""The API objects that a pod references and requires. Pure."""

from pybernetes.api.core_v1 import Pod
from pybernetes.rules import pod_configuration


def referenced_names(pod: Pod) -> tuple[set[str], set[str]]:
    """Return the names of the ConfigMaps and of the Secrets that a pod refers to."""
    references = [*pod_configuration.references(pod.spec)]
    maps = {name for kind, name, _ in references if kind == "ConfigMap"}
    secrets = {name for kind, name, _ in references if kind == "Secret"}
    return maps, secrets | {secret.name for secret in pod.spec.image_pull_secrets}

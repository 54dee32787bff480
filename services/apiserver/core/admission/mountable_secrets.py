"""Restricts a pod to the Secrets that its ServiceAccount lists, if that account has ANNOTATION.

Source: Kubernetes plugin/pkg/admission/serviceaccount/admission.go.
"""

from collections.abc import Iterator
from typing import Final

from pybernetes.machinery.resource import Json

from .. import trees
from ..auth import pod_references

ANNOTATION: Final = "kubernetes.io/enforce-mountable-secrets"
_TRUE: Final = ("1", "t", "T", "true", "True", "TRUE")
_CONTAINERS: Final = {
    "initContainers": "init container",
    "containers": "container",
    "ephemeralContainers": "ephemeral container",
}


def violations(pod: Json, account: Json) -> Iterator[str]:
    """Yield an error for each use of a Secret that the ServiceAccount does not list."""
    if trees.annotations_of(account).get(ANNOTATION) not in _TRUE:
        return
    refusal = f"is not allowed because service account {trees.name_of(account)} does not reference"
    secrets = {secret.get("name") for secret in trees.list_at(account, "secrets")}
    for place, name in _secret_references(pod):
        if name and name not in secrets:
            yield f'{place} secret.secretName="{name}" {refusal} that secret'
    pull_secrets = {secret.get("name") for secret in trees.list_at(account, "imagePullSecrets")}
    for index, reference in enumerate(trees.list_at(pod, "spec.imagePullSecrets")):
        name = trees.text_at(reference, "name")
        if name not in pull_secrets:
            yield f'imagePullSecrets[{index}].name="{name}" {refusal} that imagePullSecret'


def mirror_pod_violations(pod: Json) -> Iterator[str]:
    """Yield an error for each credential of a mirror pod, which has no ServiceAccount."""
    for resource, name in pod_references.of_pod(pod):
        if name and resource == pod_references.ACCOUNTS:
            yield "a mirror pod may not reference service accounts"
        elif name and resource == pod_references.SECRETS:
            yield "a mirror pod may not reference secrets"


def _secret_references(pod: Json) -> Iterator[tuple[str, str]]:
    """Yield (start of the error message, Secret name or "") for each field that may name one."""
    for volume in trees.list_at(pod, "spec.volumes"):
        yield "volume with", trees.text_at(volume, "secret.secretName")
    for key, kind in _CONTAINERS.items():
        for container in trees.list_at(pod, f"spec.{key}"):
            subject = f"{kind} {container['name']} with"
            for variable in trees.list_at(container, "env"):
                name = trees.text_at(variable, "valueFrom.secretKeyRef.name")
                yield f"{subject} envVar {variable['name']} referencing", name
            for source in trees.list_at(container, "envFrom"):
                yield f"{subject} envFrom referencing", trees.text_at(source, "secretRef.name")

"""The objects that pods and PVs reference, which their node therefore has to read.

Source: Kubernetes pkg/api/v1/pod/util.go, pkg/api/v1/persistentvolume/util.go.
"""

from collections.abc import Iterator

from pybernetes.machinery.resource import Json

from .. import trees

SECRETS = "secrets"
CONFIG_MAPS = "configmaps"
ACCOUNTS = "serviceaccounts"
CLAIMS = "persistentvolumeclaims"
RESOURCE_CLAIMS = "resourceclaims"
_CONTAINER_LISTS = ("containers", "initContainers", "ephemeralContainers")


def of_pod(pod: Json) -> Iterator[tuple[str, str]]:
    """Yield (resource, name) for each object that a pod references; names may be empty."""
    spec = trees.dict_at(pod, "spec")
    yield ACCOUNTS, spec.get("serviceAccountName") or ""
    for reference in spec.get("imagePullSecrets") or ():
        yield SECRETS, reference.get("name") or ""
    for list_name in _CONTAINER_LISTS:
        for container in spec.get(list_name) or ():
            yield from _of_container(container)
    for volume in spec.get("volumes") or ():
        yield from _of_volume(volume)
        if "ephemeral" in volume:
            yield CLAIMS, f"{trees.name_of(pod)}-{volume['name']}"
    yield from _of_resource_claims(pod)


def secrets_of_volume(volume: Json, namespace: str) -> Iterator[tuple[str, str]]:
    """Yield (namespace, name) of the Secrets that a node needs to mount a PV.

    `namespace` is that of the bound PVC.
    """
    for source in trees.dict_at(volume, "spec").values():
        if not isinstance(source, dict):
            continue
        if name := source.get("secretName"):
            yield source.get("secretNamespace") or namespace, name
        for key in (
            "secretRef",
            "nodePublishSecretRef",
            "nodeStageSecretRef",
            "nodeExpandSecretRef",
        ):
            if reference := source.get(key):
                yield reference.get("namespace") or namespace, reference.get("name") or ""


def _of_container(container: Json) -> Iterator[tuple[str, str]]:
    for source in container.get("envFrom") or ():
        yield SECRETS, trees.text_at(source, "secretRef.name")
        yield CONFIG_MAPS, trees.text_at(source, "configMapRef.name")
    for variable in container.get("env") or ():
        if origin := variable.get("valueFrom"):
            yield SECRETS, trees.text_at(origin, "secretKeyRef.name")
            yield CONFIG_MAPS, trees.text_at(origin, "configMapKeyRef.name")


def _of_volume(volume: Json) -> Iterator[tuple[str, str]]:
    for kind, source in volume.items():
        if not isinstance(source, dict):
            continue
        match kind:
            case "configMap":
                yield CONFIG_MAPS, source.get("name") or ""
            case "persistentVolumeClaim":
                yield CLAIMS, source.get("claimName") or ""
            case "projected":
                for projection in source.get("sources") or ():
                    yield SECRETS, trees.text_at(projection, "secret.name")
                    yield CONFIG_MAPS, trees.text_at(projection, "configMap.name")
            case _:
                yield SECRETS, source.get("secretName") or ""
                yield SECRETS, trees.text_at(source, "secretRef.name")
                yield SECRETS, trees.text_at(source, "nodePublishSecretRef.name")


def _of_resource_claims(pod: Json) -> Iterator[tuple[str, str]]:
    generated_names = {
        status.get("name"): status.get("resourceClaimName") or ""
        for status in trees.list_at(pod, "status.resourceClaimStatuses")
    }
    for claim in trees.list_at(pod, "spec.resourceClaims"):
        yield (
            RESOURCE_CLAIMS,
            claim.get("resourceClaimName") or generated_names.get(claim.get("name"), ""),
        )
    yield (
        RESOURCE_CLAIMS,
        trees.text_at(pod, "status.extendedResourceClaimStatus.resourceClaimName"),
    )

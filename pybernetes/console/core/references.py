"""Finds the objects that an object's fields refer to, which the web console lists as related."""

from collections.abc import Iterator
from typing import Any, Final

from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler
from pybernetes.api.core_v1 import (
    ConfigMapProjection,
    Event,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
    PodSpec,
)
from pybernetes.api.networking_v1 import Ingress
from pybernetes.diagnosis.core.snapshot import WORKLOADS, claims_of, template_of
from pybernetes.rules import pod_configuration

from .workloads import Key

ROOT_CA: Final = "kube-root-ca.crt"
"""Admission projects this ConfigMap into every pod, so it is not listed as a reference."""


def key_for(api_version: str, kind: str, namespace: str, name: str) -> Key:
    """Return the key for an ownerReference or a similar object reference."""
    group, _, _version = api_version.rpartition("/")
    return Key(name, namespace, kind, group)


def of(obj: Any) -> Iterator[Key]:
    """Yield the keys of the objects that an object refers to, other than its owners.

    An unset field, such as the nodeName of an unscheduled pod, yields a key with an empty name.
    """
    namespace = obj.metadata.namespace
    if isinstance(obj, Pod):
        yield Key(obj.spec.node_name, "", "Node", "")
        yield from (Key(claim, namespace, "PersistentVolumeClaim", "") for claim in claims_of(obj))
        yield from _of_pod_spec(namespace, obj.spec)
    elif isinstance(obj, WORKLOADS):  # kinds with a pod template, such as Deployment
        yield from _of_pod_spec(namespace, template_of(obj).spec)
    elif isinstance(obj, Ingress):
        yield Key(obj.spec.ingress_class_name or "", "", "IngressClass", "networking.k8s.io")
        yield from (Key(tls.secret_name, namespace, "Secret", "") for tls in obj.spec.tls)
    elif isinstance(obj, HorizontalPodAutoscaler):
        target = obj.spec.scale_target_ref
        yield key_for(target.api_version, target.kind, namespace, target.name)
    elif isinstance(obj, Event):
        involved = obj.involved_object
        yield key_for(involved.api_version, involved.kind, involved.namespace, involved.name)
    elif isinstance(obj, PersistentVolumeClaim | PersistentVolume):
        if isinstance(obj, PersistentVolumeClaim):
            yield Key(obj.spec.volume_name, "", "PersistentVolume", "")
        elif (claim_ref := obj.spec.claim_ref) is not None:
            yield Key(claim_ref.name, claim_ref.namespace, "PersistentVolumeClaim", "")
        yield Key(obj.spec.storage_class_name or "", "", "StorageClass", "storage.k8s.io")


def _of_pod_spec(namespace: str, spec: PodSpec) -> Iterator[Key]:
    """Return the keys of the PVCs, ConfigMaps, Secrets and ServiceAccount that a pod spec names."""
    claims = filter(None, (volume.persistent_volume_claim for volume in spec.volumes))
    references = [("PersistentVolumeClaim", claim.claim_name) for claim in claims]
    references += [
        (kind, name)
        for kind, name, source in pod_configuration.references(spec)
        if not (name == ROOT_CA and isinstance(source, ConfigMapProjection))
    ]
    references += [("Secret", secret.name) for secret in spec.image_pull_secrets]
    references.append(("ServiceAccount", spec.service_account_name or "default"))
    return (Key(name, namespace, kind, "") for kind, name in references)

"""Finds the objects that an object's fields reference."""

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


def named(api_version: str, kind: str, namespace: str, name: str) -> Key:
    """Return the key for an ownerReference or a similar object reference."""
    return Key(name, namespace, kind, api_version.rpartition("/")[0])


def of(obj: Any) -> Iterator[Key]:
    """Yield the objects that an object refers to, besides its owners. A name may be empty."""
    namespace = obj.metadata.namespace
    if isinstance(obj, Pod):
        yield Key(obj.spec.node_name, "", "Node", "")
        yield from (Key(each, namespace, "PersistentVolumeClaim", "") for each in claims_of(obj))
        yield from _of_pod_spec(namespace, obj.spec)
    elif isinstance(obj, WORKLOADS):
        yield from _of_pod_spec(namespace, template_of(obj).spec)
    elif isinstance(obj, Ingress):
        yield Key(obj.spec.ingress_class_name or "", "", "IngressClass", "networking.k8s.io")
        yield from (Key(each.secret_name, namespace, "Secret", "") for each in obj.spec.tls)
    elif isinstance(obj, HorizontalPodAutoscaler):
        target = obj.spec.scale_target_ref
        yield named(target.api_version, target.kind, namespace, target.name)
    elif isinstance(obj, Event):
        involved = obj.involved_object
        yield named(involved.api_version, involved.kind, involved.namespace, involved.name)
    elif isinstance(obj, PersistentVolumeClaim | PersistentVolume):
        if isinstance(obj, PersistentVolumeClaim):
            yield Key(obj.spec.volume_name, "", "PersistentVolume", "")
        elif (claim_ref := obj.spec.claim_ref) is not None:
            yield Key(claim_ref.name, claim_ref.namespace, "PersistentVolumeClaim", "")
        yield Key(obj.spec.storage_class_name or "", "", "StorageClass", "storage.k8s.io")


def _of_pod_spec(namespace: str, spec: PodSpec) -> Iterator[Key]:
    claims = filter(None, (each.persistent_volume_claim for each in spec.volumes))
    references = [("PersistentVolumeClaim", each.claim_name) for each in claims]
    references += [
        (kind, name)
        for kind, name, source in pod_configuration.references(spec)
        if not (name == ROOT_CA and isinstance(source, ConfigMapProjection))
    ]
    references += [("Secret", each.name) for each in spec.image_pull_secrets]
    references.append(("ServiceAccount", spec.service_account_name or "default"))
    return (Key(name, namespace, kind, "") for kind, name in references)

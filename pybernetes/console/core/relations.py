"""Computes what the web console shows beside one object: its findings and its related objects.

The related objects are the object's owners, the objects that use it, the objects that it uses or
owns, and its pods. Each is shown as a card, with its state.
"""

import heapq
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from pybernetes.api.apps_v1 import StatefulSet
from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler
from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod, Service
from pybernetes.api.networking_v1 import Ingress, NetworkPolicy
from pybernetes.diagnosis.core.findings import Finding, Ref, to_json
from pybernetes.diagnosis.core.gateway_objects import GATEWAYS, GROUP
from pybernetes.diagnosis.core.snapshot import WORKLOADS, template_of
from pybernetes.machinery import labels
from pybernetes.machinery.resource import Json

from . import references, urls
from .cards import Cards, key_of
from .health import FINDINGS_MAX
from .model import Model
from .pod_states import RANK
from .rows import natural_key
from .workloads import Key, Workload

RELATED_MAX: Final = 100

_USED_BY_PODS: Final = ("configmaps", "secrets", "serviceaccounts", "persistentvolumeclaims")


def relations(cards: Cards, ref: Ref, obj: Any, findings: Sequence[Finding]) -> Json:
    """Return the data for the browser, which static/protocol.d.ts declares as `Relations`.

    `obj` is None if the object does not exist, and may have only its metadata if it is not in the
    snapshot. Owners come first and pods last.
    """
    model = cards.model
    object_key = key_of(ref)
    owned = sorted(_owned_objects(model, obj), key=lambda key: (key.kind, natural_key(key.name)))
    related = [
        *_owners(model, obj),
        *_referrers(model, ref, obj),
        *_referenced_objects(model, object_key, obj),
        *owned,
    ]
    keys = [key for key in dict.fromkeys(related) if key.name and key != object_key]
    omitted_count = max(0, len(keys) - RELATED_MAX)
    keys = keys[:RELATED_MAX]
    pods, pod_count = _sample_pods(model, ref, obj, RELATED_MAX - len(keys))
    return {
        "findings": [to_json(finding) for finding in findings[:FINDINGS_MAX]],
        "urls": urls.of(model.snapshot, obj),
        "related": [cards.card(key, cards.summary(key)) for key in keys + pods],
        "moreRelated": omitted_count + pod_count - len(pods),
    }


def _owners(model: Model, obj: Any) -> list[Key]:
    """Return the owners, and their owners as far as the snapshot has them; outermost first."""
    owner_keys: dict[Key, None] = {}
    pending = [] if obj is None else [obj]
    while pending and len(owner_keys) < RELATED_MAX:
        meta = pending.pop().metadata
        for reference in meta.owner_references:
            key = references.key_for(
                reference.api_version, reference.kind, meta.namespace, reference.name
            )
            ref = model.ref(key)  # this drops the namespace of a cluster-scoped owner
            owner = model.snapshot.find(ref)
            if owner is not None and key_of(ref) not in owner_keys:
                pending.append(owner)
            owner_keys[key_of(ref)] = None
    return list(owner_keys)[::-1]


def _owned_objects(model: Model, obj: Any) -> Iterator[Key]:
    """Yield the owned objects other than pods."""
    if obj is None:
        return
    yield from (
        Key.of(child) for child in model.snapshot.owned_by(obj) if not isinstance(child, Pod)
    )


def _referrers(model: Model, ref: Ref, obj: Any) -> list[Key]:
    """Return the objects that refer to this one, or select it."""
    snapshot = model.snapshot
    object_key = key_of(ref)
    namespace_and_name = (ref.namespace, ref.name)
    referrer_keys: list[Key] = []
    if isinstance(obj, (Pod, *WORKLOADS)):
        pod_labels = _pod_labels(obj)
        referrer_keys += map(Key.of, snapshot.services_selecting(ref.namespace, pod_labels))
        policies = snapshot.list(NetworkPolicy, ref.namespace)
        referrer_keys += (
            Key.of(policy) for policy in policies if _pod_selector_of(policy).matches(pod_labels)
        )
    if ref.resource == "services":
        referrer_keys += (
            key for key, route in model.routes.items() if namespace_and_name in route.services
        )
    if ref.resource == GATEWAYS:
        referrer_keys += (
            key for key, route in model.routes.items() if namespace_and_name in route.gateways
        )
    if ref.resource in _USED_BY_PODS:
        for workload in model.workloads.roots(ref.namespace):
            if workload.key.kind == "Pod" and ref.resource == "persistentvolumeclaims":
                continue  # the pods of a PVC are listed separately
            if object_key in references.of(_object_with_pod_spec(workload)):
                referrer_keys.append(workload.key)
    for kind in (HorizontalPodAutoscaler, Ingress, PersistentVolumeClaim):
        referrer_keys += (
            Key.of(item)
            for item in snapshot.list(kind, ref.namespace)
            if object_key in references.of(item)
        )
    return sorted(referrer_keys, key=lambda key: (key.kind, key))


def _referenced_objects(model: Model, object_key: Key, obj: Any) -> Iterator[Key]:
    """Yield the objects that this one refers to, selects or contains, other than pods."""
    if (route := model.routes.get(object_key)) is not None:
        yield from (
            Key(name, namespace, kind="Gateway", group=GROUP)
            for namespace, name in sorted(route.gateways)
        )
        yield from (
            Key(name, namespace, kind="Service", group="")
            for namespace, name in sorted(route.services)
        )
    if obj is None:
        return
    yield from references.of(obj)
    if isinstance(obj, StatefulSet):
        # The PVCs of a StatefulSet are named TEMPLATE-STATEFULSET-ORDINAL.
        prefixes = {
            f"{template.metadata.name}-{object_key.name}"
            for template in obj.spec.volume_claim_templates
        }
        pvcs = map(Key.of, model.snapshot.list(PersistentVolumeClaim, object_key.namespace))
        yield from sorted(pvc for pvc in pvcs if pvc.name.rpartition("-")[0] in prefixes)
    workloads: Iterable[Workload] = ()
    if isinstance(obj, Service):
        selected = model.workloads.selected_by(object_key.namespace, obj.spec.selector)
        workloads = (workload for workload in selected if workload.key.kind != "Pod")
    elif isinstance(obj, NetworkPolicy):
        selector = _pod_selector_of(obj)
        roots = model.workloads.roots(object_key.namespace)
        workloads = (
            root for root in roots if selector.matches(_pod_labels(_object_with_pod_spec(root)))
        )
    elif (object_key.kind, object_key.group) == ("Namespace", ""):
        workloads = model.workloads.roots(object_key.name)
    yield from sorted(workload.key for workload in workloads)


def _sample_pods(model: Model, ref: Ref, obj: Any, limit: int) -> tuple[list[Key], int]:
    """Return a limited sample of an object's pods, unhealthy ones first, and their total count."""
    snapshot = model.snapshot
    workload = None if ref.resource == "pods" else model.workloads.get(key_of(ref))
    if workload is not None:
        batches = list(workload.batches())
        ranked = [(RANK[batch.state], name) for batch in batches for name in batch.pods]
        names = [name for _, name in heapq.nsmallest(limit, ranked)]
        return [Key(name, ref.namespace, kind="Pod", group="") for name in names], len(ranked)
    pods: Iterable[Any] = () if obj is None else snapshot.owned_by(obj)
    if ref.resource == "nodes":
        pods = snapshot.pods_on(ref.name)
    elif ref.resource == "persistentvolumeclaims":
        pods = snapshot.pods_using(ref.namespace, ref.name)
    elif isinstance(obj, Service):
        pods = snapshot.selected_by(ref.namespace, obj.spec.selector)
    suspect_ids = set(map(id, snapshot.suspect_pods()))
    sort_keys = []
    for pod in pods:
        if isinstance(pod, Pod):
            is_healthy = id(pod) not in suspect_ids
            sort_keys.append((is_healthy, pod.metadata.name, pod.metadata.namespace))
    sample = [
        Key(name, namespace, kind="Pod", group="")
        for _, name, namespace in heapq.nsmallest(limit, sort_keys)
    ]
    return sample, len(sort_keys)


def _pod_selector_of(policy: NetworkPolicy) -> labels.Selector:
    return labels.from_label_selector(policy.spec.pod_selector)


def _object_with_pod_spec(workload: Workload) -> Any:
    """Return an object that has the workload's pod spec.

    If the workload is a bare pod or is not in the snapshot, `workload.obj` is None. One of its pods
    or children then stands in for it.
    """
    return workload.obj or workload.any_pod() or next(iter(workload.children.values())).obj


def _pod_labels(obj: Any) -> Mapping[str, str]:
    return (obj if isinstance(obj, Pod) else template_of(obj)).metadata.labels

"""The in-memory copy of a cluster's objects on which the rules of a diagnosis run.

The rules do no I/O, so their caller fills a `Snapshot` first: `pybernetes why` does so once, and
the console on every watch event, which updates the indexes in constant time. RBAC may hide objects
from the caller, so a snapshot also records which kinds it holds completely.

A rule that needs an object of another kind records a `Lookup`. The caller may then read that
object, and run the rules again.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any, Final, Literal, NamedTuple

import msgspec

from pybernetes.api.apps_v1 import DaemonSet, Deployment, ReplicaSet, StatefulSet
from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler
from pybernetes.api.batch_v1 import CronJob, Job
from pybernetes.api.core_v1 import (
    Event,
    Namespace,
    Node,
    PersistentVolume,
    PersistentVolumeClaim,
    Pod,
    PodTemplateSpec,
    ReplicationController,
    Service,
)
from pybernetes.api.meta_v1 import ObjectMeta, OwnerReference
from pybernetes.api.networking_v1 import Ingress, IngressClass, IngressServiceBackend, NetworkPolicy
from pybernetes.api.storage_v1 import StorageClass
from pybernetes.contracts.node_faults import NodeFaults
from pybernetes.machinery.conditions import is_ready
from pybernetes.machinery.resource import Json
from pybernetes.rules import volumes
from pybernetes.services.proxy.core.routes.references import TlsSecret

from . import gateway_objects
from .findings import Object, Ref, resource_name
from .gateway_objects import GatewayObject

WORKLOADS: Final[tuple[type[Any], ...]] = (
    Deployment,
    ReplicaSet,
    ReplicationController,
    StatefulSet,
    DaemonSet,
    Job,
    CronJob,
)
KINDS: Final[tuple[type[Any], ...]] = (
    Pod,
    *WORKLOADS,
    HorizontalPodAutoscaler,
    Service,
    Ingress,
    IngressClass,
    NetworkPolicy,
    PersistentVolumeClaim,
    PersistentVolume,
    StorageClass,
    Node,
    Namespace,
    Event,
)
"""The kinds that the rules read, besides those of the Gateway API.

Secrets and ConfigMaps are not among them: a missing one shows in the pod's status.
"""
FIELD_SELECTORS: Final[Mapping[type[Any], str]] = {Event: "type=Warning"}
"""Field selectors that limit these kinds to the objects that the rules need."""
BY_RESOURCE: Final = {resource_name(kind.resource): kind for kind in KINDS}
BY_KIND: Final = {(kind.resource.api_version, kind.resource.kind): kind for kind in KINDS}
LOOKUPS_MAX: Final = 50
"""How many lookups one snapshot records; each costs at least a request."""
_ALL_NAMESPACES: Final = ""

_Namespace = str
_Name = str
_Uid = str
_KindName = str
_LabelKey = str
_LabelValue = str
_ObjectKey = tuple[type[Any], _Namespace, _Name]
_LabelIndex = Literal["pods with label", "workloads with template label"]
_IndexKey = (
    type[Any]  # all objects of a kind
    | tuple[type[Any], _Namespace]  # those in one namespace
    | tuple[Literal["owned by"], _Uid]
    | tuple[Literal["pods on node"], _Name]
    | tuple[Literal["pods using PVC"], _Namespace, _Name]
    | tuple[Literal["routes to Service"], _Namespace, _Name]
    | tuple[Literal["events about"], _KindName, _Namespace, _Name]
    | tuple[Literal["Services selecting"], _Namespace, _LabelKey, _LabelValue]
    | tuple[_LabelIndex, _Namespace, _LabelKey, _LabelValue]
    | Literal["suspect pods", "events about pods", "terminating"]
)
"""The name of one group of objects, such as `("pods on node", "node-1")`."""
_EMPTY_INDEX: Final[Mapping[_ObjectKey, Any]] = {}


class Lookup(NamedTuple):
    """A request for objects of kinds outside `KINDS`."""

    ref: Ref
    """The object to read. A reference without a name stands for all objects of its resource."""
    metadata_only: bool = False
    owner_uid: str = ""
    """The UID of `ref`. If it is set, the lookup reads the custom resources that `ref` owns."""


class ListenerReport(NamedTuple):
    """The proxy's report on one address of a Service port. See protos/pybernetes/rpc/routes."""

    port_name: str
    address: str
    backend_count: int
    healthy_backend_count: int
    unhealthy_backends: tuple[str, ...] = ()
    """The unhealthy backends, as address:port."""
    error: str = ""


class SyncError(NamedTuple):
    """The last failed reconcile of a controller. See protos/pybernetes/rpc/controllers."""

    controller: str
    key: str
    message: str
    time: datetime


class SecretContent(NamedTuple):
    """What the Ingress controller uses of a Secret."""

    data: Mapping[str, bytes] | None = None
    """None if the Secret does not exist."""
    certificate: TlsSecret | None = None
    tls_error: str = ""
    """Why the Secret has no usable certificate."""


class WebhookFailure(NamedTuple):
    """The API server's event about a failed webhook call, with the objects that it concerns."""

    event: Event
    configuration: Json
    """The webhook configuration or CRD; empty if the caller may not read it."""
    pods: Sequence[Pod] = ()
    """The pods of the webhook's Service."""


class Snapshot:
    """The objects that the caller has read.

    Results are live views: use them before the next `put`.
    """

    def __init__(self) -> None:
        self.can_resize_nodes = True
        """Whether the rules may advise `pybernetes up` to enlarge or add nodes."""
        self.faults = NodeFaults()
        """The active faults of `pybernetes node`, if the cluster runs on this machine."""
        self.listeners: Mapping[str, Sequence[ListenerReport]] = {}
        """The proxy's listeners by their Service's `namespace/name`, if the proxy was asked."""
        self.sync_errors: Sequence[SyncError] = ()
        """The controllers' errors, if the controllers were asked."""
        self.webhook_failures: Sequence[WebhookFailure] = ()
        self.secrets: Mapping[tuple[str, str], SecretContent] = {}
        """The Secrets that Ingresses refer to, by namespace and name."""
        self.secrets_not_fetched: Collection[tuple[str, str]] = set()
        """The Secrets that are left out of `secrets`, because of an error or a limit."""
        self.unreadable_resources: set[str] = set()
        """The resources that the caller may not list."""
        self.lookups: dict[Lookup, Mapping[Ref, Json] | None] = {}
        """The result of each lookup that a rule has asked for; None until the caller reads it."""
        self._fully_listed: set[tuple[type[Any], _Namespace]] = set()
        self._kind_by_resource = dict(BY_RESOURCE)
        """Kinds outside KINDS are added as they appear."""
        self._indexes: dict[_IndexKey, dict[_ObjectKey, Any]] = {}

    def mark_read(self, kind: type[Any], namespace: str = _ALL_NAMESPACES) -> None:
        """Record that all objects of a kind have been added: of one namespace, or of all.

        Until then no rule reports an object of that kind as missing.
        """
        self._kind_by_resource[resource_name(kind.resource)] = kind
        self._fully_listed.add((kind, namespace if kind.resource.namespaced else _ALL_NAMESPACES))
        self.unreadable_resources.discard(resource_name(kind.resource))

    def mark_unreadable(self, kind: type[Any]) -> None:
        """Record that the caller may not list a kind."""
        self._fully_listed = {
            (listed_kind, namespace)
            for listed_kind, namespace in self._fully_listed
            if listed_kind is not kind
        }
        self.unreadable_resources.add(resource_name(kind.resource))

    def has_read(self, kind: type[Any], namespace: str = _ALL_NAMESPACES) -> bool:
        """Return whether the snapshot has all objects of a kind, in this namespace or in all."""
        return (kind, _ALL_NAMESPACES) in self._fully_listed or (
            kind,
            namespace,
        ) in self._fully_listed

    def put(self, obj: Object) -> None:
        """Add or replace an object."""
        self.remove(obj)
        object_key = _object_key(obj)
        if isinstance(obj, GatewayObject):
            self._kind_by_resource[resource_name(obj.resource)] = type(obj)
        for index_key in _index_keys_of(obj):
            self._indexes.setdefault(index_key, {})[object_key] = obj

    def remove(self, obj: Object) -> None:
        """Remove the object of that kind and name, if there is one."""
        object_key = _object_key(obj)
        old = self._indexes.get(type(obj), _EMPTY_INDEX).get(object_key)
        if old is None:
            return
        for index_key in _index_keys_of(old):
            members = self._indexes.get(index_key, {})
            members.pop(object_key, None)
            if not members:
                self._indexes.pop(index_key, None)

    def get[T: Object](self, kind: type[T], namespace: str, name: str) -> T | None:
        """Return one object. The namespace of a cluster-scoped one is empty."""
        return self._indexes.get(kind, _EMPTY_INDEX).get((kind, namespace, name))

    def find(self, ref: Ref) -> Any:
        """Return the object that `ref` names, or None."""
        kind = self._kind_by_resource.get(ref.resource)
        return self.get(kind, ref.namespace, ref.name) if kind else None

    def look_up(self, lookup: Lookup) -> Mapping[Ref, Json]:
        """Return the result of a lookup, which is empty until the caller has read the objects.

        A new lookup is recorded for the caller, unless there are LOOKUPS_MAX already.
        """
        if len(self.lookups) < LOOKUPS_MAX:
            self.lookups.setdefault(lookup, None)
        return self.lookups.get(lookup) or {}

    def is_known_missing(self, ref: Ref) -> bool:
        """Return whether an object's kind was listed completely, and the object was not there."""
        kind = self._kind_by_resource.get(ref.resource)
        if kind is None or not self.has_read(kind, ref.namespace):
            return False
        return self.get(kind, ref.namespace, ref.name) is None

    def list[T: Object](self, kind: type[T], namespace: str = _ALL_NAMESPACES) -> Collection[T]:
        """Return the objects of a kind in one namespace, or in all, in no particular order."""
        return self._members((kind, namespace) if namespace else kind)

    def owned_by(self, owner: Object) -> Collection[Any]:
        """Return the objects that have an owner reference to `owner`."""
        return self.owned_by_uid(owner.metadata.uid)

    def owned_by_uid(self, uid: str) -> Collection[Any]:
        """Return the objects that have an owner reference with this UID."""
        return self._members(("owned by", uid))

    def controller_of(self, obj: Object) -> Any:
        """Return the owner that controls an object, or None if it is not in the snapshot."""
        owner = controller_reference(obj)
        if owner is None:
            return None
        if (kind := BY_KIND.get((owner.api_version, owner.kind))) is None:
            return None
        controller = self.get(kind, obj.metadata.namespace, owner.name)
        if controller is None or controller.metadata.uid != owner.uid:
            return None
        return controller

    def pods_on(self, node: str) -> Collection[Pod]:
        """Return the pods that are bound to a node."""
        return self._members(("pods on node", node))

    def pods_using(self, namespace: str, claim: str) -> Collection[Pod]:
        """Return the pods that mount a PVC."""
        return self._members(("pods using PVC", namespace, claim))

    def selected_by(self, namespace: str, selector: Mapping[str, str]) -> Iterator[Pod]:
        """Yield the pods that have all these labels; none if the selector is empty."""
        required = selector.items()
        pods = self._with_rarest_label("pods with label", namespace, selector)
        return (pod for pod in pods if required <= pod.metadata.labels.items())

    def pods_behind(self, service: Service) -> Iterator[Pod]:
        """Yield the pods that are a Service's endpoints, or will be when they are ready."""
        for pod in self.selected_by(service.metadata.namespace, service.spec.selector):
            is_finished = pod.status.phase in ("Succeeded", "Failed")
            if not is_finished and pod.metadata.deletion_timestamp is None:
                yield pod

    def workloads_for(self, namespace: str, selector: Mapping[str, str]) -> Iterator[Any]:
        """Yield the workloads whose pod template has all these labels."""
        required = selector.items()
        candidates = self._with_rarest_label("workloads with template label", namespace, selector)
        return (
            workload
            for workload in candidates
            if required <= template_of(workload).metadata.labels.items()
        )

    def services_selecting(self, namespace: str, labels: Mapping[str, str]) -> Iterator[Service]:
        """Yield the Services that select pods with these labels."""
        for key, value in labels.items():
            for service in self._members(("Services selecting", namespace, key, value)):
                if service.spec.selector.items() <= labels.items():
                    yield service

    def gateway_objects(self) -> Collection[GatewayObject]:
        """Return the Gateways, and the Gateway API's routes, such as HTTPRoutes."""
        return self._members(GatewayObject)

    def routes_to(self, service: Service) -> Collection[Ingress | GatewayObject]:
        """Return the Ingresses and Gateway API routes that have a Service as a backend."""
        return self._members(
            ("routes to Service", service.metadata.namespace, service.metadata.name)
        )

    def events_of(self, ref: Ref) -> Collection[Event]:
        """Return the events about the objects that have or had this name."""
        return self._members(("events about", ref.kind, ref.namespace, ref.name))

    def warned_pods(self) -> Iterator[Pod]:
        """Yield the pods that look healthy but have a Warning event."""
        involved = (event.involved_object for event in self._members("events about pods"))
        unique_names = dict.fromkeys((subject.namespace, subject.name) for subject in involved)
        for namespace, name in unique_names:
            pod = self.get(Pod, namespace, name)
            if pod is not None and is_plainly_healthy(pod):
                yield pod

    def suspect_pods(self) -> Collection[Pod]:
        """Return the pods for which `is_plainly_healthy` is false."""
        return self._members("suspect pods")

    def terminating(self) -> Collection[Any]:
        """Return the objects that have a deletion timestamp."""
        return self._members("terminating")

    def _with_rarest_label(
        self, index: _LabelIndex, namespace: str, selector: Mapping[str, str]
    ) -> Collection[Any]:
        """Return the objects that have the selector's rarest label.

        Every object that matches the whole selector is among them.
        """
        groups = (self._members((index, namespace, *label)) for label in selector.items())
        return min(groups, key=len, default=())

    def _members(self, index_key: _IndexKey) -> Collection[Any]:
        return self._indexes.get(index_key, _EMPTY_INDEX).values()


def controller_reference(obj: Object) -> OwnerReference | None:
    """Return the reference to the owner that controls an object."""
    for owner in obj.metadata.owner_references:
        if owner.controller:
            return owner
    return None


def metadata_of(tree: Json) -> ObjectMeta:
    """Return the metadata of an object of any kind."""
    return msgspec.convert(tree.get("metadata") or {}, ObjectMeta)


def is_plainly_healthy(pod: Pod) -> bool:
    """Return whether a pod has succeeded, or is ready and has never restarted."""
    status = pod.status
    if status.phase == "Succeeded":
        return True
    containers = status.container_statuses + status.init_container_statuses
    return is_ready(pod) and not any(container.restart_count for container in containers)


def claims_of(pod: Pod) -> Iterator[str]:
    """Yield the names of the PVCs that a pod mounts."""
    for volume in pod.spec.volumes:
        if volume.persistent_volume_claim is not None or volume.ephemeral is not None:
            yield volumes.claim_name(pod, volume)


def template_of(workload: Any) -> PodTemplateSpec:
    """Return the pod template of one of `WORKLOADS`."""
    spec = workload.spec.job_template.spec if isinstance(workload, CronJob) else workload.spec
    return spec.template or PodTemplateSpec()


def backends_of(ingress: Ingress) -> Iterator[IngressServiceBackend]:
    """Yield the Service ports that an Ingress routes to."""
    paths = (path for rule in ingress.spec.rules if rule.http for path in rule.http.paths)
    for backend in (ingress.spec.default_backend, *(path.backend for path in paths)):
        if backend is not None and backend.service is not None:
            yield backend.service


def _object_key(obj: Object) -> _ObjectKey:
    return type(obj), obj.metadata.namespace, obj.metadata.name


def _index_keys_of(obj: Object) -> Iterable[_IndexKey]:
    """Return the keys of all indexes in which an object is listed."""
    meta = obj.metadata
    namespace = meta.namespace
    index_keys: list[_IndexKey] = [type(obj), (type(obj), namespace)]
    index_keys += [("owned by", owner.uid) for owner in meta.owner_references]
    if meta.deletion_timestamp is not None:
        index_keys.append("terminating")
    if isinstance(obj, Pod):
        index_keys.append(("pods on node", obj.spec.node_name))
        index_keys += [
            ("pods with label", namespace, key, value) for key, value in meta.labels.items()
        ]
        index_keys += [("pods using PVC", namespace, claim) for claim in claims_of(obj)]
        if not is_plainly_healthy(obj):
            index_keys.append("suspect pods")
    elif isinstance(obj, Service) and obj.spec.selector:
        # One label is enough, because a pod that matches has all labels of the selector.
        first_label = min(obj.spec.selector.items())
        index_keys.append(("Services selecting", namespace, *first_label))
    elif isinstance(obj, Event):
        involved = obj.involved_object
        index_keys.append(("events about", involved.kind, involved.namespace, involved.name))
        if involved.kind == "Pod":
            index_keys.append("events about pods")
    elif isinstance(obj, Ingress):
        index_keys += [
            ("routes to Service", namespace, backend.name) for backend in backends_of(obj)
        ]
    elif isinstance(obj, GatewayObject):
        index_keys.append(GatewayObject)
        index_keys += [
            ("routes to Service", *service) for service in gateway_objects.backend_services_of(obj)
        ]
    elif isinstance(obj, WORKLOADS):
        index_keys += [
            ("workloads with template label", namespace, *label)
            for label in template_of(obj).metadata.labels.items()
        ]
    return index_keys

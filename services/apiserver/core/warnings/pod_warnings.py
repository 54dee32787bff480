"""API warnings for pods and pod templates.

Each warning starts with a field path.

Source: Kubernetes pkg/api/pod/warnings.go and pkg/api/node/util.go.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from pybernetes.machinery import names, quantity, well_known
from pybernetes.machinery.resource import Json

from .. import trees
from ..resources.container_lists import CONTAINER_LISTS, containers
from ..resources.pod_annotations import APP_ARMOR, SECCOMP, app_armor_overrides, has_profiles
from ..resources.scheduling import PREFERRED, REQUIRED
from ..rules import ips
from .path_warnings import of_paths as overlapping_path_warnings

NO_SCTP: Final = "SCTP is not supported; this port will receive no traffic"
"""Our own warning. Kubernetes leaves SCTP to the network plugin, and does not warn."""

Warnings = Iterator[str]

DEPRECATED_NODE_LABELS: Final = {
    well_known.BETA_ARCH: f'deprecated since v1.14; use "{well_known.ARCH}" instead',
    well_known.BETA_OS: f'deprecated since v1.14; use "{well_known.OS}" instead',
    well_known.BETA_REGION: f'deprecated since v1.17; use "{well_known.REGION}" instead',
    well_known.BETA_ZONE: f'deprecated since v1.17; use "{well_known.ZONE}" instead',
    well_known.BETA_INSTANCE_TYPE: (
        f'deprecated since v1.17; use "{well_known.INSTANCE_TYPE}" instead'
    ),
    "app.kubernetes.io/created-by": "deprecated since v1.9",
    well_known.AVOIDED_PODS: ("deprecated since v1.22; use Taints and Tolerations instead"),
    well_known.MASTER_ROLE: f'use "{well_known.CONTROL_PLANE_ROLE}" instead',
}
"""Deprecated node labels, each with its warning."""
_DEPRECATED_ANNOTATIONS: Final = {
    "scheduler.alpha.kubernetes.io/critical-pod": (
        'non-functional in v1.16+; use the "priorityClassName" field instead'
    ),
    "security.alpha.kubernetes.io/sysctls": (
        'non-functional in v1.11+; use the "sysctls" field instead'
    ),
    "security.alpha.kubernetes.io/unsafe-sysctls": (
        'non-functional in v1.11+; use the "sysctls" field instead'
    ),
}
DEPRECATED_VOLUMES: Final = {
    "photonPersistentDisk": "deprecated in v1.11, non-functional in v1.16+",
    "gitRepo": "deprecated in v1.11, and disabled by default in v1.33+",
    "scaleIO": "deprecated in v1.16, non-functional in v1.22+",
    "flocker": "deprecated in v1.22, non-functional in v1.25+",
    "storageos": "deprecated in v1.22, non-functional in v1.25+",
    "quobyte": "deprecated in v1.22, non-functional in v1.25+",
    "glusterfs": "deprecated in v1.25, non-functional in v1.26+",
    "cephfs": "deprecated in v1.28, non-functional in v1.31+",
    "rbd": "deprecated in v1.28, non-functional in v1.31+",
}
"""Deprecated volume sources."""
FIELD_NAMES: Final = {"storageos": "storageOS"}
"""Volume sources whose field name Kubernetes spells differently in warnings."""

_MATCHES_NONE: Final = "a null labelSelector results in matching no pod"
_NODE_SELECTION_FIELDS: Final = frozenset({"nodeSelector", "affinity", "topologySpreadConstraints"})
_BYTE_RESOURCES: Final = ("memory", "ephemeral-storage")


def of_template(template: Json, field: str) -> Warnings:
    """Yield the warnings for the pod template at `field`, or for a pod if `field` is ""."""
    annotations = trees.annotations_of(template)
    spec = trees.dict_at(template, "spec")
    base = f"{field}." if field else ""
    spec_path = f"{base}spec"
    if not _NODE_SELECTION_FIELDS.isdisjoint(spec):
        yield from _node_selection_warnings(spec, spec_path)
    if annotations:
        for key, text in _DEPRECATED_ANNOTATIONS.items():
            if key in annotations:
                yield f"{base}metadata.annotations[{key}]: {text}"
    yield from _volume_warnings(spec, spec_path)
    if "hostAliases" in spec:
        yield from _duplicate_warnings(spec, "hostAliases", "ip", spec_path)
    if "imagePullSecrets" in spec:
        yield from _duplicate_warnings(spec, "imagePullSecrets", "name", spec_path)
        for item_path, secret in trees.indexed(spec, "imagePullSecrets", f"{spec_path}."):
            if not secret.get("name"):
                yield f'{item_path}.name: invalid empty name ""'
    if "overhead" in spec:
        yield from _fraction_warnings(
            trees.dict_at(spec, "overhead"), f"{spec_path}.overhead", *_BYTE_RESOURCES
        )
    if has_profiles(annotations):  # seccomp or AppArmor
        yield from _profile_warnings(annotations, spec, base)
    indexed_containers = [
        entry
        for list_name in filter(spec.get, CONTAINER_LISTS)
        for entry in trees.indexed(spec, list_name, f"{spec_path}.")
    ]
    for item_path, container in indexed_containers:
        yield from _container_warnings(container, item_path)
    yield from _port_warnings(indexed_containers, has_host_network=bool(spec.get("hostNetwork")))
    if trees.int_at(spec, "terminationGracePeriodSeconds") < 0:
        text = "must be >= 0; negative values are invalid and will be treated as 1"
        yield f"{spec_path}.terminationGracePeriodSeconds: {text}"
    yield from _pod_affinity_warnings(spec, spec_path)
    for item_path, server in trees.indexed(spec, "dnsConfig.nameservers", f"{spec_path}."):
        yield from ips.warnings(item_path, server)
    for item_path, alias in trees.indexed(spec, "hostAliases", f"{spec_path}."):
        yield from ips.warnings(f"{item_path}.ip", alias.get("ip") or "")


def of_node_term(term: Json, field: str, *, checks_values: bool = False) -> Warnings:
    """Yield the warnings for one NodeSelectorTerm."""
    for path, expression in trees.indexed(term, "matchExpressions", f"{field}."):
        key = expression.get("key") or ""
        if key in DEPRECATED_NODE_LABELS:
            yield f"{path}.key: {key} is {DEPRECATED_NODE_LABELS[key]}"
        if not checks_values:
            continue
        for item_path, value in trees.indexed(expression, "values", f"{path}."):
            for message in names.label_value_errors(value):
                yield f"{item_path}: {value} is invalid, {message}"


def of_claim(spec: Json, field: str) -> Warnings:
    """Yield the warnings for a PVC's storage requests and limits."""
    for kind in ("requests", "limits"):
        path = f"{field}.resources.{kind}"
        yield from _fraction_warnings(trees.dict_at(spec, f"resources.{kind}"), path, "storage")


def _fraction_warnings(resources: Json, field: str, *keys: str) -> Warnings:
    """Warn about fractional byte quantities."""
    if not resources:
        return
    for key in keys:
        amount = resources.get(key)
        if amount is not None and quantity.parse(amount) % 1:
            text = f'fractional byte value "{quantity.canonical(amount)}" is invalid'
            yield f"{field}[{key}]: {text}, must be an integer"


def _node_selection_warnings(spec: Json, path: str) -> Warnings:
    for label in sorted(trees.dict_at(spec, "nodeSelector")):
        if label in DEPRECATED_NODE_LABELS:
            yield f"{path}.nodeSelector[{label}]: {DEPRECATED_NODE_LABELS[label]}"
    if node_affinity := trees.dict_at(spec, "affinity.nodeAffinity"):
        field = f"{path}.affinity.nodeAffinity."
        for item_path, term in trees.indexed(node_affinity, f"{REQUIRED}.nodeSelectorTerms", field):
            yield from of_node_term(term, item_path)
        for item_path, term in trees.indexed(node_affinity, PREFERRED, field):
            preference = trees.dict_at(term, "preference")
            yield from of_node_term(preference, f"{item_path}.preference", checks_values=True)
    for item_path, constraint in trees.indexed(spec, "topologySpreadConstraints", f"{path}."):
        key = constraint.get("topologyKey") or ""
        if key in DEPRECATED_NODE_LABELS:
            yield f"{item_path}.topologyKey: {key} is {DEPRECATED_NODE_LABELS[key]}"
        if constraint.get("labelSelector") is None:
            yield f"{item_path}.labelSelector: {_MATCHES_NONE}"


def _volume_warnings(spec: Json, path: str) -> Warnings:
    for item_path, volume in trees.indexed(spec, "volumes", f"{path}."):
        for kind in volume.keys() & DEPRECATED_VOLUMES.keys():
            yield f"{item_path}.{FIELD_NAMES.get(kind, kind)}: {DEPRECATED_VOLUMES[kind]}"
        if "ephemeral" in volume:
            pvc_spec = trees.dict_at(volume, "ephemeral.volumeClaimTemplate.spec")
            yield from of_claim(pvc_spec, f"{item_path}.ephemeral.volumeClaimTemplate.spec")
    yield from overlapping_path_warnings(trees.list_at(spec, "volumes"))


def _duplicate_warnings(spec: Json, list_name: str, key: str, path: str) -> Warnings:
    seen: set[str] = set()
    for item_path, item in trees.indexed(spec, list_name, f"{path}."):
        value = item.get(key) or ""
        if value in seen:
            yield f'{item_path}.{key}: duplicate {key} "{value}"'
        seen.add(value)


def _profile_warnings(annotations: Mapping[str, str], spec: Json, base: str) -> Warnings:
    """Warn about deprecated seccomp and AppArmor annotations whose fields are unset."""
    path = f"{base}metadata.annotations"
    seccomp = "securityContext.seccompProfile"
    non_functional = 'non-functional in v1.27+; use the "seccompProfile" field instead'
    if well_known.POD_SECCOMP in annotations and trees.at(spec, seccomp) is None:
        yield f"{path}[{well_known.POD_SECCOMP}]: {non_functional}"
    for container in containers(spec):
        name = container.get("name") or ""
        if SECCOMP + name in annotations and trees.at(container, seccomp) is None:
            yield f"{path}[{SECCOMP}{name}]: {non_functional}"
    # In a pod, the AppArmor annotations have been copied into fields by now. Its warnings come from
    # `object_warnings.of_request`, which runs before that.
    is_template = bool(base)
    if is_template:
        yield from of_app_armor(annotations, spec, base)


def of_app_armor(annotations: Mapping[str, str], spec: Json, base: str = "") -> Warnings:
    """Yield a warning for each AppArmor annotation without an equivalent appArmorProfile field."""
    for container, _ in app_armor_overrides(annotations, spec):
        path = f"{base}metadata.annotations[{APP_ARMOR}{container.get('name', '')}]"
        yield f'{path}: deprecated since v1.30; use the "appArmorProfile" field instead'


def _container_warnings(container: Json, path: str) -> Warnings:
    resources = trees.dict_at(container, "resources")
    for key in _BYTE_RESOURCES:
        for kind in ("limits", "requests"):
            if key in (resources.get(kind) or ()):
                yield from _fraction_warnings(resources[kind], f"{path}.resources.{kind}", key)
    seen_names: set[str] = set()
    for index, variable in enumerate(trees.list_at(container, "env")):
        name = variable.get("name") or ""
        if name in seen_names:
            value = variable.get("value") or ""
            reference = f"$({name})"
            extends_previous = reference in value and value != reference
            if variable.get("valueFrom") or not extends_previous:
                yield (
                    f'{path}.env[{index}]: hides previous definition of "{name}", '
                    "which may be dropped when using apply"
                )
        seen_names.add(name)


def _port_warnings(
    indexed_containers: Iterable[tuple[str, Json]], *, has_host_network: bool
) -> Warnings:
    """Warn about port conflicts across containers, which share one network namespace."""
    ports = [
        entry
        for path, container in indexed_containers
        for entry in trees.indexed(container, "ports", f"{path}.")
    ]
    ports_by_number_and_protocol: dict[tuple[Any, Any], list[tuple[str, Json]]] = {}
    for path, port in ports:
        host_port = port.get("hostPort") or 0
        host_ip = port.get("hostIP") or ""
        if host_ip and not host_port:
            yield f"{path}: hostIP set without hostPort: {_format_port(port)}"
        if host_port and port.get("protocol") == "SCTP" and not has_host_network:
            yield f"{path}.hostPort: {NO_SCTP}"
        earlier_ports = ports_by_number_and_protocol.setdefault(
            (port.get("containerPort"), port.get("protocol")), []
        )
        for other_path, other in earlier_ports:
            other_host_port = other.get("hostPort") or 0
            other_host_ip = other.get("hostIP") or ""
            if (host_port, host_ip) == (other_host_port, other_host_ip):
                yield f"{path}: duplicate port definition with {other_path}"
            elif not host_port or not other_host_port:
                yield f"{path}: overlapping port definition with {other_path}"
            elif host_port == other_host_port and not (host_ip and other_host_ip):
                yield f"{path}: dangerously ambiguous port definition with {other_path}"
        earlier_ports.append((path, port))
    paths_by_name: dict[str, str] = {}
    for path, port in ports:
        name = port.get("name") or ""
        first_path = paths_by_name.setdefault(name, path)
        if name and first_path != path:
            yield (
                f'{path}: duplicate port name "{name}" with {first_path}, '
                f"services and probes that select ports by name will use {first_path}"
            )


def _format_port(port: Json) -> str:
    """Return a port as Kubernetes prints it."""
    fields = (
        f"Name:{port.get('name', '')}",
        f"HostPort:{port.get('hostPort', 0)}",
        f"ContainerPort:{port.get('containerPort', 0)}",
        f"Protocol:{port.get('protocol', '')}",
        f"HostIP:{port.get('hostIP', '')}",
    )
    return "{" + " ".join(fields) + "}"


def _pod_affinity_warnings(spec: Json, path: str) -> Warnings:
    if not spec.get("affinity"):
        return
    for kind in ("podAffinity", "podAntiAffinity"):
        pod_affinity = trees.dict_at(spec, f"affinity.{kind}")
        field = f"{path}.affinity.{kind}."
        for item_path, term in trees.indexed(pod_affinity, REQUIRED, field):
            if term.get("labelSelector") is None:
                yield f"{item_path}.labelSelector: {_MATCHES_NONE}"
        for item_path, term in trees.indexed(pod_affinity, PREFERRED, field):
            if trees.at(term, "podAffinityTerm.labelSelector") is None:
                yield f"{item_path}.podAffinityTerm.labelSelector: {_MATCHES_NONE}"

"""Applies kubeadm patches, in v1beta3 or v1beta4, and reads the resulting settings. Pure.

kind generates kubeadm's config documents, and lets a user patch them. We run no kubeadm, so the
patches are applied to nearly empty documents. Each field of the result is then stored in
`Settings`, or is harmless, or is a problem (see `unsupported`).
"""

import re
from collections.abc import Iterator
from dataclasses import field
from typing import Any

from pybernetes.component import yaml_text
from pybernetes.machinery import names
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.patch import apply_json_patch, merge
from pybernetes.primitives.dataclass import dataclass

from ..upstream_flags import ANY, Harmless, is_harmless

CLUSTER = "ClusterConfiguration"
KUBELET = "KubeletConfiguration"
INIT = "InitConfiguration"
JOIN = "JoinConfiguration"
KUBELET_ARGS = "nodeRegistration.kubeletExtraArgs"
COMPONENTS = ("apiServer", "controllerManager", "scheduler", "etcd.local")
TAINT_EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
VALUE_KEYS = {
    "networking.podSubnet": "pod_subnet",
    "networking.serviceSubnet": "service_subnet",
    "apiServer.extraArgs.service-cluster-ip-range": "service_subnet",
    "networking.dnsDomain": "cluster_domain",
    "certificateValidityPeriod": "certificate_lifetime",
    "kubernetesVersion": "version",
    "nodeRegistration.name": "name",
    f"{KUBELET_ARGS}.hostname-override": "name",
    f"{KUBELET_ARGS}.cloud-provider": "cloud_provider",
}
"""The fields that have one string, and their keys in `Settings.values`."""
HARMLESS_FIELDS: Harmless = {
    r"(dns\.|etcd\.local\.)?image(Repository|Tag)|etcd\.local\.dataDir": ANY,
    r"timeouts\..*|(apiServer\.timeoutForControlPlane|discovery\.timeout)": ANY,
    r"nodeRegistration\.(criSocket|ignorePreflightErrors|imagePull(Policy|Serial))": ANY,
    r"KubeProxyConfiguration\.(conntrack|ipvs|logging|clientConnection)\..*": ANY,
    r"KubeProxyConfiguration\.(iptables|nftables)\.(minSync|sync)Period": ANY,
    r"KubeProxyConfiguration\.mode": "|iptables|nftables",
}

_NODE_SKELETON: dict[str, Any] = {"nodeRegistration": {"kubeletExtraArgs": {}}}
_SKELETONS: dict[str, Any] = {
    CLUSTER: {
        "apiServer": {"certSANs": [], "extraArgs": {}},
        "controllerManager": {"extraArgs": {}},
        "scheduler": {"extraArgs": {}},
        "networking": {},
    },
    INIT: _NODE_SKELETON,
    KUBELET: {"evictionHard": {}},
}
"""The skeletons of kind's documents, with the parent fields that JSON patches rely on."""
_NEW_ARGUMENT = re.compile(r"(?P<list>.*[eE]xtraArgs)/(-|[0-9]+)")
"""The JSON pointer to an item in a v1beta4 list of arguments, such as `/apiServer/extraArgs/-`."""


@dataclass(frozen=True, slots=True)
class Patch:
    """A merge patch, or one operation of a JSON patch, for the document of one kind."""

    kind: str
    body: dict[str, Any]
    is_operation: bool = False


@dataclass(slots=True)
class Settings:
    """What the patches of one node ask for."""

    values: dict[str, str] = field(default_factory=dict)
    """The settings that are one string, by the name that VALUE_KEYS gives: `pod_subnet`."""
    labels: dict[str, str] = field(default_factory=dict)
    arguments: dict[str, dict[str, list[str]]] = field(default_factory=dict)
    """The flags by component or KUBELET, without dashes: `{"apiServer": {"v": ["2"]}}`."""
    volumes: dict[str, dict[str, str]] = field(default_factory=dict)
    """For each component, its extraVolumes: the hostPath by mountPath."""
    cert_sans: list[str] = field(default_factory=list)
    taints: list[str] | None = None
    """The node's taints, as KEY[=VALUE]:EFFECT; None leaves the default."""
    feature_gates: dict[str, str] = field(default_factory=dict)
    """The feature gates of all components together, because the cluster has only one set."""
    runtime_config: dict[str, str] = field(default_factory=dict)
    """The entries of the API server's --runtime-config."""
    kubelet: dict[str, Any] = field(default_factory=dict)
    """The fields of the KubeletConfiguration."""
    problems: list[str] = field(default_factory=list)


def merge_patch(text: str) -> Iterator[Patch]:
    """Parse a document of kubeadmConfigPatches. Raises ValueError."""
    if (tree := yaml_text.parse(text)) is not None:
        if not isinstance(tree, dict) or not isinstance(tree.get("kind"), str):
            raise ValueError("must be a mapping with a kind, such as ClusterConfiguration")
        yield Patch(tree["kind"], _args_as_mappings(tree))


def json_patch(kind: str, text: str) -> Iterator[Patch]:
    """Parse an item of kubeadmConfigPatchesJSON6902. Raises ValueError."""
    for operation in _require_list("patch", yaml_text.parse(text)):
        if not isinstance(operation, dict) or not isinstance(operation.get("path"), str):
            raise ValueError("patch: each item must have an op and a path")
        path = operation["path"]
        argument = _NEW_ARGUMENT.fullmatch(path)
        if argument and operation.get("op") == "add":
            # Our documents keep arguments in mappings, so the new item becomes a new key.
            as_mapping = _args_as_mappings([operation.get("value")], argument["list"])
            ((name, value),) = as_mapping.items()
            path = f"{argument['list']}/{name}"
        else:
            value = _args_as_mappings(operation.get("value"), path)
        yield Patch(kind, {**operation, "path": path, "value": value}, is_operation=True)


def _args_as_mappings(tree: Any, path: str = "") -> Any:
    """Convert v1beta4's lists of arguments anywhere in a tree to mappings, as v1beta3 has them.

    `[{"name": "v", "value": "2"}]` becomes `{"v": ["2"]}`; the list allows for a repeated flag.
    `path` is the key or the JSON pointer of `tree`.
    """
    if isinstance(tree, dict):
        return {key: _args_as_mappings(value, str(key)) for key, value in tree.items()}
    if not (isinstance(tree, list) and path.endswith(("extraArgs", "ExtraArgs"))):
        return tree
    arguments: dict[str, list[Any]] = {}
    for argument in tree:
        if not isinstance(argument, dict) or "name" not in argument:
            raise ValueError(f"{path}: each item must have a name and a value")
        arguments.setdefault(str(argument["name"]), []).append(argument.get("value", ""))
    return arguments


def settings(patches: list[Patch]) -> Settings:
    """Apply one node's patches in order. Raises ValueError with the field path."""
    documents = dict(_SKELETONS)
    result = Settings()
    for patch in patches:
        kind = INIT if patch.kind == JOIN else patch.kind  # both have the node's registration
        document = documents.get(kind, {})
        try:
            if patch.is_operation:
                documents[kind] = apply_json_patch(document, [patch.body])
            else:
                documents[kind] = merge(document, patch.body)
        except ApiError:
            text = f"{patch.body.get('op')} {patch.body['path']}"
            result.problems.append(f"{text}: the {patch.kind} has no such field here")
    for kind, tree in documents.items():
        if not isinstance(tree, dict):
            raise ValueError(f"{kind}: must be a mapping")
        fields = {
            name: value
            for name, value in tree.items()
            if name not in ("kind", "apiVersion", "metadata")
        }
        # The kubelet's fields are passed on as they are. Only its feature gates are read below.
        if kind == KUBELET:
            result.kubelet = {
                name: value
                for name, value in fields.items()
                if name != "featureGates" and value != {}
            }
            fields = {"featureGates": fields.get("featureGates")}
        # Paths in other documents start with their kind: `KubeletConfiguration.featureGates.X`.
        path_prefix = "" if kind in (CLUSTER, INIT) else kind
        for path, value in _leaves(fields, path_prefix):
            is_stored = _store_field(result, path, value)
            if not (is_stored or is_harmless(HARMLESS_FIELDS, path, [str(value)])):
                result.problems.append(f"{path}: the cluster has no such setting")
    return result


def _store_field(result: Settings, path: str, value: Any) -> bool:
    """Store a field in `result`; return whether it is known.

    For example, the path `apiServer.extraArgs.v` is the flag `v` of the component `apiServer`. If a
    setting with a single value is repeated, the last value wins.
    """
    section, _, name = path.rpartition(".")
    component = KUBELET if section == KUBELET_ARGS else section.removesuffix(".extraArgs")
    is_flag = component != section and component in (*COMPONENTS, KUBELET)
    if path in VALUE_KEYS:
        result.values[VALUE_KEYS[path]] = _as_strings(path, value)[-1]
    elif path == f"{KUBELET_ARGS}.node-labels":
        result.labels.update(parse_pairs(_as_strings(path, value)))
    elif path == "nodeRegistration.taints":
        result.taints = [taint(path, item) for item in _require_list(path, value)]
    elif path.endswith("Args.feature-gates") and component != "etcd.local":
        result.feature_gates.update(parse_pairs(_as_strings(path, value)))
    elif path == "apiServer.extraArgs.runtime-config":
        result.runtime_config.update(parse_pairs(_as_strings(path, value)))
    elif section in (f"{KUBELET}.featureGates", "KubeProxyConfiguration.featureGates"):
        result.feature_gates[name] = _as_strings(path, value)[-1]
    elif is_flag:
        result.arguments.setdefault(component, {})[name] = _as_strings(path, value)
    elif path == "apiServer.certSANs":
        result.cert_sans = _as_strings(path, _require_list(path, value))
    elif section in COMPONENTS and name == "extraVolumes":
        result.volumes[section] = dict(
            _parse_volume(path, item) for item in _require_list(path, value)
        )
    else:
        return False
    return True


def _leaves(tree: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Yield the dotted path and the value of each field that is set.

    An empty list counts only for taints, where it removes the default.
    """
    if isinstance(tree, dict):
        for key, value in tree.items():
            yield from _leaves(value, f"{path}.{key}" if path else str(key))
        return
    is_unset = tree is None or (tree == [] and path != "nodeRegistration.taints")
    if not is_unset:
        yield path, tree


def _require_list(path: str, value: Any) -> list[Any]:
    if not isinstance(value, list):
        raise ValueError(f"{path}: must be a list")
    return value


def _as_strings(path: str, value: Any) -> list[str]:
    """Return a scalar, or a list of scalars, as a list of strings. Raises ValueError."""
    values = value if isinstance(value, list) else [value]
    if not all(isinstance(item, str | int | float) for item in values):
        raise ValueError(f"{path}: must be a string")
    return [str(item).lower() if isinstance(item, bool) else str(item) for item in values]


def parse_pairs(values: list[str], separator: str = "=") -> dict[str, str]:
    """Parse the values of a flag such as `a=1,b=2`."""
    items = filter(None, map(str.strip, ",".join(values).split(",")))
    partitions = (item.partition(separator) for item in items)
    return {name: value for name, _, value in partitions}


def taint(path: str, tree: Any) -> str:
    """Return a taint as KEY[=VALUE]:EFFECT. Raises ValueError."""
    match tree:
        case {"key": str(key), "effect": effect} if effect in TAINT_EFFECTS:
            value = _as_strings(path, tree.get("value") or "")[-1]
            if problems := (*names.qualified_name_errors(key), *names.label_value_errors(value)):
                raise ValueError(f"{path}: {key}={value}: {'; '.join(problems)}")
            return f"{key}={value}:{effect}" if value else f"{key}:{effect}"
    raise ValueError(f"{path}: each item must have a key and an effect: {', '.join(TAINT_EFFECTS)}")


def _parse_volume(path: str, volume: Any) -> tuple[str, str]:
    match volume:
        case {"mountPath": str(mount_path), "hostPath": str(node_path)}:
            return mount_path, node_path
    raise ValueError(f"{path}: each item must have a hostPath and a mountPath")

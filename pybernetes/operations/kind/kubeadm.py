"""Reads the supported settings of a kubeadm patch, in v1beta3 or v1beta4. Pure."""

from collections.abc import Iterator
from dataclasses import field
from typing import Any

from pybernetes.component import yaml_text
from pybernetes.machinery import names
from pybernetes.primitives.dataclass import dataclass

KUBELET_ARGS = "nodeRegistration.kubeletExtraArgs"
API_SERVER_ARGS = "apiServer.extraArgs"
EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")


@dataclass(slots=True)
class Patch:
    """One item of kubeadmConfigPatches."""

    kind: str
    labels: dict[str, str] = field(default_factory=dict)
    arguments: list[tuple[str, str]] = field(default_factory=list)
    """The API server's flags, without dashes, and their values."""
    volumes: dict[str, str] = field(default_factory=dict)
    """Paths of the node, by their path in the API server's pod."""
    cert_sans: list[str] = field(default_factory=list)
    taints: list[str] | None = None
    """The node's taints, as KEY[=VALUE]:EFFECT; None leaves the default."""
    feature_gates: dict[str, str] = field(default_factory=dict)
    """The gates of any component: a cluster has one set."""
    unsupported: list[str] = field(default_factory=list)
    """The other fields, such as scheduler.extraArgs.v."""


def parse(text: str) -> Patch:
    """Parse a patch. Raises ValueError with the field path."""
    tree = yaml_text.parse(text)
    if tree is None:
        return Patch("")
    if not isinstance(tree, dict) or not isinstance(tree.get("kind"), str):
        raise ValueError("must be a mapping with a kind, such as ClusterConfiguration")
    patch = Patch(tree["kind"])
    is_cluster = patch.kind == "ClusterConfiguration"
    is_node = patch.kind in ("InitConfiguration", "JoinConfiguration")
    for path, value in _leaves(tree, ""):
        section, _, name = path.rpartition(".")
        if is_node and path == f"{KUBELET_ARGS}.node-labels":
            patch.labels.update(_pairs(path, value))
        elif is_node and path == "nodeRegistration.taints":
            patch.taints = [_taint(path, each) for each in _items(path, value)]
        elif (is_node or is_cluster) and path.endswith("Args.feature-gates"):
            patch.feature_gates.update(_pairs(path, value))
        elif patch.kind == "KubeletConfiguration" and section == "featureGates":
            patch.feature_gates[name] = _text(path, value)
        elif is_cluster and section == API_SERVER_ARGS:
            patch.arguments.append((name, _text(path, value)))
        elif is_cluster and path == "apiServer.certSANs":
            patch.cert_sans += [_text(path, each) for each in _items(path, value)]
        elif is_cluster and path == "apiServer.extraVolumes":
            patch.volumes.update(_volume(path, each) for each in _items(path, value))
        elif path not in ("kind", "apiVersion", "metadata.name"):
            patch.unsupported.append(path)
    return patch


def _leaves(tree: Any, path: str) -> Iterator[tuple[str, Any]]:
    """Yield each value with its path. A v1beta4 list of arguments counts as a mapping."""
    if isinstance(tree, dict):
        for key, value in tree.items():
            yield from _leaves(value, f"{path}.{key}" if path else str(key))
    elif isinstance(tree, list) and path.endswith(("extraArgs", "ExtraArgs")):
        for each in tree:
            if not isinstance(each, dict) or "name" not in each:
                raise ValueError(f"{path}: each item must have a name and a value")
            yield f"{path}.{each['name']}", each.get("value", "")
    elif tree is not None:
        yield path, tree


def _items(path: str, value: Any) -> list[Any]:
    if not isinstance(value, list):
        raise ValueError(f"{path}: must be a list")
    return value


def _text(path: str, value: Any) -> str:
    if not isinstance(value, str | int | float):
        raise ValueError(f"{path}: must be a string")
    return str(value).lower() if isinstance(value, bool) else str(value)


def _pairs(path: str, value: Any) -> Iterator[tuple[str, str]]:
    for pair in filter(None, map(str.strip, _text(path, value).split(","))):
        yield pair.partition("=")[::2]


def _taint(path: str, taint: Any) -> str:
    match taint:
        case {"key": str(key), "effect": effect} if effect in EFFECTS:
            value = _text(path, taint.get("value") or "")
            if problems := (*names.qualified_name(key), *names.label_value(value)):
                raise ValueError(f"{path}: {key}={value}: {'; '.join(problems)}")
            return f"{key}={value}:{effect}" if value else f"{key}:{effect}"
    raise ValueError(f"{path}: each item must have a key and an effect: {', '.join(EFFECTS)}")


def _volume(path: str, volume: Any) -> tuple[str, str]:
    match volume:
        case {"mountPath": str(mount_path), "hostPath": str(node_path)}:
            return mount_path, node_path
    raise ValueError(f"{path}: each item must have a hostPath and a mountPath")

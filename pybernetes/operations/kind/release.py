"""The Kubernetes version and feature gates that node images and a config ask for. Pure."""

import re
from collections.abc import Iterator

from pybernetes.machinery import releases
from pybernetes.primitives.dataclass import dataclass

from . import config

_IMAGE = re.compile(r"(?P<name>[^@]+):v?(?P<version>1\.[0-9]+)(?![^-.+_@])[^/]*")
_KIND_IMAGE = re.compile(r"(.*/)?kindest/node")


@dataclass(frozen=True, slots=True)
class Choice:
    """The values of `up --kubernetes-version` and `--feature-gates`."""

    version: str
    feature_gates: str
    unmet: dict[str, str]
    """The images, by field, whose version is not `version`."""
    warnings: list[str]
    """About the other settings."""


def choose(cluster: config.Cluster, image: str, default: int) -> Choice:
    """Choose by `image`, else by the nodes' images, else by a kubeadm patch, else `default`."""
    order = sorted(range(len(cluster.nodes)), key=lambda i: i != config.api_server_node(cluster))
    images = {f"nodes[{i}].image": cluster.nodes[i].image for i in order if cluster.nodes[i].image}
    images = {"--image": image} if image else images
    version = config.patched(cluster, order[0]).values.get("version")
    patched = minor_of(f"kubernetes:{version}")
    minor = next(filter(None, map(minor_of, images.values())), patched or default)
    unmet = {field: name for field, name in images.items() if minor_of(name) != minor}
    warnings = [
        f"{field} {name} only chooses the Kubernetes version: nodes do not run in an image"
        for field, name in images.items()
        if field not in unmet and not _KIND_IMAGE.match(name)
    ]
    if version and patched != minor:
        warnings.append(f"kubernetesVersion {version} is ignored: the cluster runs 1.{minor}")
    gates = []
    for gate, value in dict(_feature_gates(cluster)).items():
        problem = "must be true or false"
        if value in ("true", "false"):
            problem = releases.gate_problem(minor, gate, value == "true")
        if problem:
            warnings.append(f"featureGates.{gate} is ignored: {problem}")
        else:
            gates.append(f"{gate}={value}")
    return Choice(releases.Release(minor).name, ",".join(gates), unmet, warnings)


def minor_of(image: str) -> int | None:
    """Return the version in an image's tag, if it can be emulated."""
    match = _IMAGE.fullmatch(image)
    try:
        return releases.minor_of(match["version"]) if match else None
    except ValueError:
        return None


def _feature_gates(cluster: config.Cluster) -> Iterator[tuple[str, str]]:
    """Yield the config's gates, then those of its kubeadm patches."""
    patches = (config.patched(cluster, index) for index in range(len(cluster.nodes)))
    for gates in (cluster.feature_gates, *(each.feature_gates for each in patches)):
        yield from ((gate, str(value).lower()) for gate, value in gates.items())

"""Chooses the Kubernetes version and feature gates for a kind config. Pure.

Users of kind choose a version with a node image, such as kindest/node:v1.33.1. Our nodes run in no
image, so only its tag counts: the cluster emulates that minor version.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

from pybernetes.machinery import releases
from pybernetes.primitives.dataclass import dataclass

from ..upstream_flags import runtime_config_problem
from . import config

_IMAGE = re.compile(
    r"(?P<name>[^@]+)"
    r":v?1\.(?P<minor>[0-9]{1,3})"  # the tag starts with a version, as in ":v1.33"
    r"(?![^-.+_@])"  # the next character, if there is one, must be one of - . + _ @
    r"[^/]*"  # the rest of the tag and the digest, as in ".1@sha256:..."
)
_KIND_IMAGE = re.compile(r"(.*/)?kindest/node")
VERSION_VARIABLE = "PYBERNETES_KIND_KUBERNETES_VERSION"
"""Sets the Kubernetes version if no node image has a version in its tag."""


class Default(NamedTuple):
    """The version of a cluster whose config and images name none."""

    minor: int
    set_by: str = ""
    """The setting in which the user has named this version; empty if it is only implied."""
    problem: str = ""
    """The problem that the cluster has if it gets this version."""


@dataclass(frozen=True, slots=True)
class Choice:
    """The values of `up --kubernetes-version` and `--feature-gates`."""

    version: str
    feature_gates: str
    problems: list[str]
    """The settings that the cluster cannot honour, as in `unsupported`."""
    warnings: list[str]
    """A warning for each image of which only the version counts, if that may surprise."""


def choose(cluster: config.Cluster, image: str, default: Default) -> Choice:
    """Choose by `image`, else by the nodes' images, else by a kubeadm patch, else `default`.

    A version that cannot be emulated is a problem. The nearest one stands in for it, so that the
    other problems are found too.
    """
    images = {"--image": image} if image else _node_images(cluster)
    # The config's kubeadmConfigPatches may set a kubernetesVersion, such as "v1.33.1".
    kubeadm_settings = config.kubeadm_settings(cluster, config.api_server_node(cluster))
    patch_version = kubeadm_settings.values.get("version")
    patched_minor = _minor_in_tag(f"kubernetes:{patch_version}")  # parse it as an image's tag
    image_minors = map(_minor_in_tag, images.values())
    tagged_minor = next((minor for minor in image_minors if minor is not None), None)
    problems = []
    warnings = []
    set_by = ""  # the setting, other than an image, in which the user has named the version
    if tagged_minor is not None:
        minor = _nearest_supported(tagged_minor)
    elif patched_minor is not None:
        minor = _nearest_supported(patched_minor)
        set_by = "kubernetesVersion"
    else:
        minor = default.minor
        set_by = default.set_by
        if default.problem:
            problems.append(default.problem)
    for field, image_name in images.items():
        subject = f"{field} {image_name}"
        named_minor = _minor_in_tag(image_name)
        if named_minor is None and set_by:
            warnings.append(f"{subject} names no version: {set_by} chooses Kubernetes 1.{minor}")
        elif named_minor != minor:
            problems.append(_version_problem(subject, named_minor, minor))
        elif not _KIND_IMAGE.match(image_name):
            warnings.append(
                f"{subject} only chooses the Kubernetes version: nodes do not run in an image"
            )
    if patch_version and patched_minor != minor:
        subject = f"kubernetesVersion {patch_version}"
        problems.append(_version_problem(subject, patched_minor, minor))
    for api, value in (cluster.runtime_config | kubeadm_settings.runtime_config).items():
        if problem := runtime_config_problem(minor, f"{api}={value}"):
            problems.append(f"runtimeConfig.{api}: {problem}")
    gates, gate_problems = _settable_gates(cluster, minor)
    return Choice(
        version=releases.Release(minor).name,
        feature_gates=",".join(gates),
        problems=problems + gate_problems,
        warnings=warnings,
    )


def _node_images(cluster: config.Cluster) -> dict[str, str]:
    """Return the nodes' images by field path, starting with that of the API server's node."""
    first = config.api_server_node(cluster)
    others = (index for index in range(len(cluster.nodes)) if index != first)
    images = {f"nodes[{index}].image": cluster.nodes[index].image for index in (first, *others)}
    return {field: image for field, image in images.items() if image}


def minor_of(image: str) -> int | None:
    """Return the version in an image's tag, if it can be emulated."""
    named_minor = _minor_in_tag(image)
    if named_minor is None or named_minor != _nearest_supported(named_minor):
        return None
    return named_minor


def _minor_in_tag(image: str) -> int | None:
    """Return the minor version in an image's tag."""
    match = _IMAGE.fullmatch(image)
    return int(match["minor"]) if match else None


def _nearest_supported(minor: int) -> int:
    nearest_minor, _is_exact = releases.nearest(f"1.{minor}")
    return nearest_minor


def _version_problem(subject: str, named_minor: int | None, minor: int) -> str:
    """Return the problem of a setting that does not name the cluster's version."""
    if named_minor is None:
        return f"{subject}: names no version; put one in the tag, or set {VERSION_VARIABLE}"
    if _nearest_supported(named_minor) != named_minor:
        return f"{subject}: only Kubernetes {releases.SUPPORTED} can be emulated"
    return f"{subject}: all nodes have one version, and another setting chooses 1.{minor}"


def _settable_gates(cluster: config.Cluster, minor: int) -> tuple[list[str], list[str]]:
    """Return the gates as NAME=VALUE, and a problem for each that cannot be set."""
    problems = []
    gates = []
    for gate, value in dict(_feature_gates(cluster)).items():
        problem = "must be true or false"
        if value in ("true", "false"):
            problem = releases.gate_problem(minor, gate, value == "true")
        if problem:
            problems.append(f"featureGates.{gate}: {problem}")
        else:
            gates.append(f"{gate}={value}")
    return gates, problems


def _feature_gates(cluster: config.Cluster) -> Iterator[tuple[str, str]]:
    """Yield the config's gates, then those of its kubeadm patches."""
    patches = (config.kubeadm_settings(cluster, index) for index in range(len(cluster.nodes)))
    for gates in (cluster.feature_gates, *(settings.feature_gates for settings in patches)):
        yield from ((gate, str(value).lower()) for gate, value in gates.items())

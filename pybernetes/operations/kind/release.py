"""Chooses the Kubernetes version and feature gates for a kind config. Pure.

Users of kind choose a version with a node image, such as kindest/node:v1.33.1. Our nodes run in no
image, so only its tag counts: the cluster emulates that minor version.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

from pybernetes.machinery import releases
from pybernetes.primitives.dataclass import dataclass

from . import config

_IMAGE = re.compile(
    r"(?P<name>[^@]+)"
    r":v?1\.(?P<minor>[0-9]{1,3})"  # the tag starts with a version, as in ":v1.33"
    r"(?![^-.+_@])"  # the next character, if there is one, must be one of - . + _ @
    r"[^/]*"  # the rest of the tag and the digest, as in ".1@sha256:..."
)
_KIND_IMAGE = re.compile(r"(.*/)?kindest/node")


class Default(NamedTuple):
    """The version of a cluster whose config and images name none."""

    minor: int
    set_by: str = ""
    """The setting in which the user has named this version; empty if it is only implied."""
    warning: str = ""
    """A warning to print if this version is used."""


@dataclass(frozen=True, slots=True)
class Choice:
    """The values of `up --kubernetes-version` and `--feature-gates`."""

    version: str
    feature_gates: str
    unmet: dict[str, str]
    """A warning for each image that does not name `version`.

    A key has the setting and its image, such as `nodes[1].image kindest/node:v1.20.0`.
    """
    warnings: list[str]
    """The warnings about all other settings."""


def choose(cluster: config.Cluster, image: str, default: Default) -> Choice:
    """Choose by `image`, else by the nodes' images, else by a kubeadm patch, else `default`.

    A version that cannot be emulated gets the nearest one that can.
    """
    images = {"--image": image} if image else _node_images(cluster)
    # The config's kubeadmConfigPatches may set a kubernetesVersion, such as "v1.33.1".
    kubeadm_settings = config.kubeadm_settings(cluster, config.api_server_node(cluster))
    patch_version = kubeadm_settings.values.get("version")
    patched_minor = _minor_in_tag(f"kubernetes:{patch_version}")  # parse it as an image's tag
    image_minors = map(_minor_in_tag, images.values())
    tagged_minor = next((minor for minor in image_minors if minor is not None), None)
    warnings = []
    set_by = ""  # the setting, other than an image, in which the user has named the version
    if tagged_minor is not None:
        minor = _nearest_supported(tagged_minor)
    elif patched_minor is not None:
        minor = _nearest_supported(patched_minor)
        set_by = "kubernetesVersion" if patched_minor == minor else ""
    else:
        minor = default.minor
        set_by = default.set_by
        if default.warning:
            warnings.append(default.warning)
    # The version is chosen. Warn about each setting that does not have its full effect.
    unmet = {}
    for field, image_name in images.items():
        subject = f"{field} {image_name}"
        named_minor = _minor_in_tag(image_name)
        if named_minor is None and set_by:
            warnings.append(f"{subject} names no version: {set_by} chooses Kubernetes 1.{minor}")
        elif named_minor != minor:
            unmet[subject] = _mismatch_warning(subject, named_minor, minor)
        elif not _KIND_IMAGE.match(image_name):
            warnings.append(
                f"{subject} only chooses the Kubernetes version: nodes do not run in an image"
            )
    if patch_version and patched_minor != minor:
        warnings.append(
            _mismatch_warning(f"kubernetesVersion {patch_version}", patched_minor, minor)
        )
    gates, gate_warnings = _settable_gates(cluster, minor)
    return Choice(
        version=releases.Release(minor).name,
        feature_gates=",".join(gates),
        unmet=unmet,
        warnings=warnings + gate_warnings,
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


def _mismatch_warning(subject: str, named_minor: int | None, minor: int) -> str:
    """Return the warning for a setting that does not name the cluster's version."""
    if named_minor is None:
        return (
            f"{subject} is ignored, as it names no version: the cluster runs Kubernetes 1.{minor}"
        )
    if _nearest_supported(named_minor) == minor:
        return (
            f"{subject}: Kubernetes 1.{named_minor} cannot be emulated."
            f" The cluster runs 1.{minor}, the nearest version that can"
        )
    return f"{subject} is ignored: the cluster runs Kubernetes 1.{minor}"


def _settable_gates(cluster: config.Cluster, minor: int) -> tuple[list[str], list[str]]:
    """Return the gates as NAME=VALUE, and a warning for each that cannot be set."""
    warnings = []
    gates = []
    for gate, value in dict(_feature_gates(cluster)).items():
        problem = "must be true or false"
        if value in ("true", "false"):
            problem = releases.gate_problem(minor, gate, value == "true")
        if problem:
            warnings.append(f"featureGates.{gate} is ignored: {problem}")
        else:
            gates.append(f"{gate}={value}")
    return gates, warnings


def _feature_gates(cluster: config.Cluster) -> Iterator[tuple[str, str]]:
    """Yield the config's gates, then those of its kubeadm patches."""
    patches = (config.kubeadm_settings(cluster, index) for index in range(len(cluster.nodes)))
    for gates in (cluster.feature_gates, *(settings.feature_gates for settings in patches)):
        yield from ((gate, str(value).lower()) for gate, value in gates.items())

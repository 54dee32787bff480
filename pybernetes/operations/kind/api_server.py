"""Converts the API server arguments of kubeadm patches to settings of our API server. Pure."""

import dataclasses
from collections.abc import Sequence
from pathlib import Path
from typing import Any, get_args, get_origin

from pybernetes.component.config import environment_prefix, flags_of, variable_of
from pybernetes.primitives.dataclass import dataclass
from pybernetes.services.apiserver.config import Config
from pybernetes.services.nodeagent.core.volumes.extra_mounts import ExtraMount, resolve

from .kubeadm import API_SERVER_ARGS, Patch

PREFIX = environment_prefix("pybernetes-apiserver")
FIXED = (
    *("listen", "extra_listen", "grpc_listen", "bind_address", "secure_port", "service_cidr"),
    *("etcd_servers", "etcd_ca", "etcd_cert", "etcd_key", "tls_ca", "tls_cert", "tls_key"),
    *("advertise_address", "advertise_port", "service_account_key", "component_endpoints"),
    *("metrics_targets", "controlled_pod_toleration_s", "resource_metrics_discovery", "addons"),
    "emulated_version",
    "load_balancer_cidr",
)
"""The settings that the cluster chooses."""
AUDIT_LOG = "logs/audit.log"
"""The audit log's path in the data directory, if its path on the node is in no extra mount."""


@dataclass(frozen=True, slots=True)
class Settings:
    """Environment variables for the API server, and warnings about the other arguments."""

    environment: dict[str, str]
    warnings: list[str]


def settings(patches: Sequence[Patch], mounts: Sequence[ExtraMount]) -> Settings:
    """Convert the arguments; a later patch wins. `mounts` are those of the API server's node."""
    fields = {flag[2:]: each for each in dataclasses.fields(Config) for flag in flags_of(each)}
    volumes = [
        ExtraMount(Path(node_path), Path(mount_path))
        for patch in patches
        for mount_path, node_path in patch.volumes.items()
    ]
    arguments = {
        name: [value for other, value in patch.arguments if other == name]
        for patch in patches
        for name, _ in patch.arguments
    }
    environment, warnings = {}, []
    for name, values in arguments.items():
        field, subject = fields.get(name), f"kubeadmConfigPatches: {API_SERVER_ARGS}.{name}"
        if field is None or field.name in FIXED:
            reason = "the cluster sets it" if field else "the API server has no such setting"
            warnings.append(f"{subject} is ignored: {reason}")
            continue
        if get_origin(field.type) is not tuple and len(values) > 1:
            warnings.append(f"{subject} takes one value: using {values[0]}")
            del values[1:]
        value = ",".join(values)
        if _is_file(field) and value not in ("", "-"):
            volume = resolve(volumes, Path(value))
            if mount := resolve(mounts, volume.host_path if volume else Path(value)):
                value = str(mount.host_path)
            elif field.name == "audit_log_path":
                warnings.append(f"{subject} is not in extraMounts: using the cluster's {AUDIT_LOG}")
                value = AUDIT_LOG
            else:
                warnings.append(f"{subject} is ignored: {value} is not in the node's extraMounts")
                continue
        environment[variable_of(PREFIX, flags_of(field)[0])] = value
    return Settings(environment, warnings)


def _is_file(field: dataclasses.Field[Any]) -> bool:
    return Path in get_args(field.type) or field.name == "audit_log_path"

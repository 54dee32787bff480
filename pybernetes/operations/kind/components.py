"""Converts the control plane's extraArgs to the environment variables of our services. Pure.

A kind config can pass flags to kube-apiserver and the other components, in kubeadm patches. Each
flag is looked up in the `Config` class of our corresponding service. A flag that has no match there
is harmless, or else a problem (see `unsupported`).
"""

import dataclasses
import re
from collections.abc import Callable, Sequence
from importlib import import_module
from pathlib import Path
from typing import Any, get_args, get_origin

from pybernetes.component.config import environment_prefix, flags_of, variable_of
from pybernetes.machinery import durations
from pybernetes.services.nodeagent.core.volumes.extra_mounts import ExtraMount, resolve

from .. import upstream_flags
from .kubeadm import COMPONENTS, Settings

SERVICES = dict(zip(COMPONENTS, ("apiserver", "controller", "scheduler", "store"), strict=True))
"""Our service for each of kubeadm's apiServer, controllerManager, scheduler and etcd.local."""
HARMLESS_FLAGS: dict[str, upstream_flags.Harmless] = {
    "apiServer": {
        **upstream_flags.APISERVER,
        # These are kubeadm's own values, which many configs repeat.
        "service-account-key-file": r"/etc/kubernetes/pki/sa\.(pub|key)",
        "service-account-signing-key-file": r"/etc/kubernetes/pki/sa\.key",
    },
    "controllerManager": upstream_flags.CONTROLLER_MANAGER,
    "scheduler": upstream_flags.SCHEDULER,
    "etcd.local": upstream_flags.ETCD,
}
TOLERATION_FLAGS = (
    "default-not-ready-toleration-seconds",
    "default-unreachable-toleration-seconds",
)
"""Our API server has one setting for both."""
TOLERATION_DEFAULT_S = "300"
FIXED_FIELDS = (
    "listen",
    "extra_listen",
    "grpc_listen",
    "bind_address",
    "secure_port",
    "service_cidr",
    "strict",
    "etcd_servers",
    "etcd_ca",
    "etcd_cert",
    "etcd_key",
    "tls_ca",
    "tls_cert",
    "tls_key",
    "advertise_address",
    "advertise_port",
    "service_account_key",
    "component_endpoints",
    "metrics_targets",
    "node_faults",
    "resource_metrics_discovery",
    "addons",
    "emulated_version",
    "apiserver",
    "load_balancer_cidr",
    "cluster_ca",
    "cluster_signing_cert",
    "cluster_signing_key",
    "name",
    "peer_listen",
    "metrics_listen",
    "initial_cluster",
    "initial_cluster_state",
    "data_dir",
    "advertise_client_urls",
)
"""The `Config` fields that the cluster sets itself, and that a patch cannot change."""
RENAMED_FLAGS = {
    "default-(not-ready|unreachable)-toleration-seconds": "default-toleration-s",
    "node-monitor-grace-period": "node-monitor-grace-s",
    "concurrent-.+-syncs": "concurrent-syncs",
    "listen-metrics-urls": "metrics-listen",
    "leader-elect-resource-name": "lease-name",
    "experimental-watch-progress-notify-interval": "watch-progress-notify-interval",
}
"""Our name for each Kubernetes flag that we name differently. The keys are regular expressions."""
AUDIT_LOG = "logs/audit.log"
"""The audit log's path in the data directory, if its path on the node is in no extra mount."""

Refuse = Callable[[str], None]
"""Receives a problem."""


def environment(settings: Settings, mounts: Sequence[ExtraMount], refuse: Refuse) -> dict[str, str]:
    """Return the variables for all extraArgs. Raises ValueError.

    `mounts` are the extraMounts of the control plane's node.
    """
    variables: dict[str, str] = {}
    for component in SERVICES:
        if not settings.arguments.get(component):
            continue
        config_class = import_module(f"pybernetes.services.{SERVICES[component]}.config").Config
        fields_by_flag = {
            spelling.removeprefix("--"): field
            for field in dataclasses.fields(config_class)
            for spelling in flags_of(field)
        }
        prefix = environment_prefix(f"pybernetes-{SERVICES[component]}")
        # A component's extraVolumes mount paths of the node into its pod.
        paths = settings.volumes.get(component, {}).items()
        extra_volumes = [ExtraMount(Path(node_path), Path(inside)) for inside, node_path in paths]
        for flag, values in settings.arguments[component].items():
            if upstream_flags.is_harmless(HARMLESS_FLAGS[component], flag, values):
                continue
            flag_path = f"{component}.extraArgs.{flag}"
            field = _find_field(flag_path, flag, fields_by_flag, refuse)
            if field is None:
                continue
            value = _convert_value(flag_path, flag, field, values, config_class, refuse)
            if Path in get_args(field.type) or field.name == "audit_log_path":
                path = host_path(flag_path, value, extra_volumes, mounts, refuse)
                if path is None:
                    continue
                value = path
            our_flag = flags_of(field)[0]  # a second entry would be an alias
            # Of the flags that share one of ours, the first applies. The concurrent-*-syncs only
            # change speed, and TOLERATION_FLAGS are checked below.
            variables.setdefault(variable_of(prefix, our_flag), value)
    apiserver_flags = settings.arguments.get("apiServer", {})
    tolerations = {
        apiserver_flags.get(flag, [TOLERATION_DEFAULT_S])[-1] for flag in TOLERATION_FLAGS
    }
    if len(tolerations) > 1:
        refuse(f"apiServer.extraArgs.{' and '.join(TOLERATION_FLAGS)}: must have the same value")
    # Our API server has a second toleration time, for pods that have a controller. Kubernetes' flag
    # stands for both.
    if seconds := variables.get("PYBERNETES_APISERVER_DEFAULT_TOLERATION_S"):
        variables.setdefault("PYBERNETES_APISERVER_CONTROLLED_POD_TOLERATION_S", seconds)
    return variables


def _find_field(
    flag_path: str, flag: str, fields_by_flag: dict[str, dataclasses.Field[Any]], refuse: Refuse
) -> dataclasses.Field[Any] | None:
    """Return the `Config` field for a Kubernetes flag, or refuse the flag and return None."""
    our_flag = next((new for old, new in RENAMED_FLAGS.items() if re.fullmatch(old, flag)), flag)
    # Where Kubernetes has a duration flag `NAME`, ours is often `NAME-s`, in seconds.
    field = fields_by_flag.get(our_flag) or fields_by_flag.get(f"{flag}-s")
    if field is not None and field.name not in FIXED_FIELDS:
        return field
    is_fixed = field is not None or our_flag.replace("-", "_") in FIXED_FIELDS
    reason = "the cluster sets it" if is_fixed else "the cluster has no such setting"
    refuse(f"{flag_path}: {reason}")
    return None


def _convert_value(
    flag_path: str,
    flag: str,
    field: dataclasses.Field[Any],
    values: list[str],
    config_class: Any,
    refuse: Refuse,
) -> str:
    """Convert the values of a Kubernetes flag to the text for a `Config` field.

    `flag_path` locates the flag in kind's config, for messages: `apiServer.extraArgs.v`.
    """
    if field.name == "controllers":
        entries = ",".join(values).replace(",", " ").split()
        return ",".join(
            entry for entry in entries if _check_controller(flag_path, entry, config_class, refuse)
        )
    if get_origin(field.type) is tuple:
        return ",".join(values)
    if len(set(values)) > 1:
        refuse(f"{flag_path}: takes only one value")
    is_go_duration = field.name.endswith("_s") and not flag.endswith(("-s", "-seconds"))
    if not is_go_duration:
        return values[0]
    try:
        seconds = durations.parse(values[0]) / 1e9  # from nanoseconds
    except ValueError as error:
        raise ValueError(f"{flag_path}: {error}") from error
    return str(seconds if field.type is float else int(seconds))


def _check_controller(flag_path: str, entry: str, config_class: Any, refuse: Refuse) -> bool:
    """Return whether an entry of --controllers is valid; refuse it if it is not."""
    try:
        config_class(controllers=(entry,))
    except ValueError:
        refuse(f"{flag_path}: {entry}: the cluster has no such controller")
        return False
    return True


def host_path(
    flag_path: str,
    path: str,
    volumes: Sequence[ExtraMount],
    mounts: Sequence[ExtraMount],
    refuse: Refuse,
) -> str | None:
    """Return where a component's file is on the host; refuse it and return None if it is not.

    In kind, `volumes` lead from the component's pod to the node, and `mounts` from there to the
    host.
    """
    volume = resolve(volumes, Path(path))
    if path in ("", "-"):  # no file, or standard output
        return path
    if mount := resolve(mounts, volume.host_path if volume else Path(path)):
        return str(mount.host_path)
    if flag_path.endswith("audit-log-path"):
        return AUDIT_LOG
    refuse(f"{flag_path}: {path} is not in the node's extraMounts")
    return None

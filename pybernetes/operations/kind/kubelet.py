"""Converts the kubelet settings of a kind config to our node agent's KubeletConfiguration.

The config's kubeadm patches can set them as fields, or as flags in `kubeletExtraArgs`. Pure.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any, get_args, get_origin

import msgspec

from pybernetes.contracts.waits import KUBERNETES, Waits
from pybernetes.services.nodeagent.core.node import registration
from pybernetes.services.nodeagent.core.node.settings import (
    API_VERSION,
    KIND,
    Settings,
    settings_of,
)
from pybernetes.services.nodeagent.core.volumes.extra_mounts import ExtraMount
from pybernetes.services.nodeagent.node.settings import LOCAL

from ..upstream_flags import ANY, Harmless, is_harmless
from . import kubeadm
from .components import Refuse, host_path

RENAMED_FLAGS = {
    "pod-max-pids": "podPidsLimit",
    "pod-manifest-path": "staticPodPath",
    "image-gc-high-threshold": "imageGCHighThresholdPercent",
    "image-gc-low-threshold": "imageGCLowThresholdPercent",
    "minimum-image-ttl-duration": "imageMinimumGCAge",
}
"""The flags whose field is not their name in camel case."""
FIXED_FIELDS = ("cgroupRoot", "registerNode")
"""The fields that the cluster sets itself, and that a patch cannot change."""
PATH_FIELDS = ("staticPodPath", "resolvConf")
"""The fields with a path on the node, which must be translated to the host."""
HARMLESS_SETTINGS: Harmless = {
    "v|vmodule|logging|loggingformat|enable(contention)?profiling(handler)?": ANY,
    "kubeapi(qps|burst)|event(record)?qps|eventburst|registry(pull)?qps|registryburst": ANY,
    "serializeimagepulls|maxparallelimagepulls|runtimerequesttimeout|cgroupdriver": ANY,
    "failswapon|failcgroupv1": "false",
    "authenticationtokenwebhook|rotatecertificates|registernode": "true",
    "authorizationmode": "webhook",
    "readonlyport": "0",
}
"""Names and values are in lower case and without dashes, to match both a field and its flag."""

_TYPE_BY_FIELD = {field.encode_name: field.type for field in msgspec.structs.fields(Settings)}
"""The type of each supported field, by its name in the file, such as `maxPods`."""
_FIELD_BY_FLAG = {name.lower(): name for name in _TYPE_BY_FIELD}
"""The field for a flag without its dashes: `maxPods` for `--max-pods`."""


def defaults(waits: Waits) -> dict[str, Any]:
    """Return a KubeletConfiguration with the settings of a node that has no config file."""
    return {
        "apiVersion": API_VERSION,
        "kind": KIND,
        "evictionHard": LOCAL.eviction_hard,
        "evictionPressureTransitionPeriod": f"{waits.pressure_transition_s}s",
        "imageGCHighThresholdPercent": LOCAL.image_gc_high,
    }


def configuration(
    settings: kubeadm.Settings, mounts: Sequence[ExtraMount], refuse: Refuse
) -> dict[str, Any]:
    """Return the KubeletConfiguration fields that a node's patches set. Raises ValueError.

    A flag overrides the field of the same meaning. `refuse` gets the unsupported settings.
    `mounts` are the node's `extraMounts`, which tell where its paths are on the host.
    """
    # Each item is the setting's name in problems, the name of its field, and its value.
    requested = [
        (f"{KIND}.{field_name}", field_name, value)
        for field_name, value in settings.kubelet.items()
    ]
    for flag, values in settings.arguments.get(KIND, {}).items():
        field_name = RENAMED_FLAGS.get(flag) or _FIELD_BY_FLAG.get(flag.replace("-", ""), "")
        requested.append(
            (f"{kubeadm.KUBELET_ARGS}.{flag}", field_name, _flag_value(field_name, values))
        )
    fields: dict[str, Any] = {}
    for subject, field_name, value in requested:
        if _is_harmless(subject, value):
            continue
        if field_name not in _TYPE_BY_FIELD or field_name in FIXED_FIELDS:
            reason = (
                "the cluster sets it"
                if field_name in FIXED_FIELDS
                else "the cluster has no such setting"
            )
            refuse(f"{subject}: {reason}")
        elif field_name not in PATH_FIELDS:
            fields[field_name] = value
        elif path := host_path(subject, str(value), volumes=(), mounts=mounts, refuse=refuse):
            fields[field_name] = path
    settings_of({**defaults(KUBERNETES), **fields})  # only to validate them
    return fields


def _is_harmless(subject: str, value: Any) -> bool:
    name = subject.rpartition(".")[2].replace("-", "").lower()
    return is_harmless(HARMLESS_SETTINGS, name, [str(value).lower()])


def _flag_value(field_name: str, values: list[str]) -> Any:
    """Convert a flag's values to the type of its field. An invalid value stays a string."""
    hint = _TYPE_BY_FIELD.get(field_name)
    # Collect the outer type and its first argument, without their parameters. The set then contains
    # `int` for `int | None`, and `Mapping` for `Mapping[str, str]`.
    types = {get_origin(part) or part for part in (hint, *get_args(hint)[:1])}
    if field_name == "registerWithTaints":
        return list(registration.taints(filter(None, ",".join(values).split(","))))
    if Mapping in types:
        # Eviction thresholds are written as `memory.available<100Mi`, other maps as `a=1,b=2`.
        return kubeadm.parse_pairs(
            values, "<" if field_name in ("evictionHard", "evictionSoft") else "="
        )
    if tuple in types:
        # The items of a list such as `a,b` parse as keys without values.
        return list(kubeadm.parse_pairs(values))
    last = values[-1]  # if a flag is repeated, its last value wins
    if bool in types:
        return {"true": True, "false": False}.get(last, last)
    if int in types and re.fullmatch("-?[0-9]+", last):
        return int(last)
    return last

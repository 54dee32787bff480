"""Collects and installs the CAs, keys and settings that control-plane machines share.

A machine gets them when it joins the control plane, and a backup holds them.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from pybernetes.cluster import launch
from pybernetes.cluster.pki import certificates
from pybernetes.cluster.plan import CA_NAMES, CROSS_SIGNED, ROTATION, SIGNING_KEY
from pybernetes.cluster.spec import EXTERNAL_ETCD, RELEASE, ClusterError, ClusterSpec
from pybernetes.component.config import environment_prefix
from pybernetes.linux.files import replace_file
from pybernetes.primitives.dataclass import dataclass

WORKER_SETTINGS = (
    "pod_cidr",
    "service_cidr",
    "cluster_domain",
    "context",
    "certificate_lifetime",
    "images",
    "no_masquerade",
    "load_balancer",
    "load_balancer_cidr",
    "cloud_provider",
    "epoch",
    "vxlan",
    "cluster_id",
    *RELEASE,
)
"""The fields of ClusterSpec that every machine inherits from the cluster."""
SETTINGS = (
    *WORKER_SETTINGS,
    "controllers",
    "scheduler_config",
    "ingress",
    "tls_sans",
    "etcd_servers",
    "service_cidr_ipv6",
)
"""The fields that control-plane machines inherit."""
SERVICES = ("store", "apiserver", "scheduler", "controller")
_CA_FILES = ("ca.key", CROSS_SIGNED, "ca.crt")
KEYS = (
    *(str(Path("pki", each, name)) for each in CA_NAMES for name in _CA_FILES),
    f"pki/{SIGNING_KEY}",
    f"pki/{ROTATION}",
    *(f"pki/{EXTERNAL_ETCD}/{name}" for name in ("ca.crt", "client.crt", "client.key")),
)
COPIES = "settings"
"""The directory for copies of the files that settings name."""
_COPY = re.compile(rf"{COPIES}/\w+")


@dataclass(frozen=True, slots=True)
class Shared:
    """The shared settings and files, ready to be sent or archived."""

    settings: dict[str, Any]
    """Fields of ClusterSpec."""
    environment: dict[str, str]
    files: dict[str, bytes]
    """File contents by path in the data directory; settings and variables refer to the files by
    that path.
    """


def settings_of(spec: ClusterSpec, names: Iterable[str]) -> dict[str, Any]:
    """Return some fields of a spec."""
    return {name: getattr(spec, name) for name in names}


def collect(spec: ClusterSpec, services: Iterable[str] = SERVICES) -> Shared:
    """Read a control-plane machine's shared files and the variables of `services`.

    Raises OSError.
    """
    with certificates.locked(spec):  # so that all files are from one rotation phase
        paths = {name: spec.data_dir / name for name in KEYS}
        files = {name: path.read_bytes() for name, path in paths.items() if path.exists()}

    def portable(name: str, value: str) -> str:
        path = spec.data_dir / value  # where services look for a relative path
        if not (value and len(value) < 256 and path.is_file()) or name.endswith("_LOG_PATH"):
            return value
        files[f"{COPIES}/{name}"] = path.read_bytes()
        return f"{COPIES}/{name}"

    variables = {**spec.environment, **launch.read(spec).settings}
    environment = {
        name: portable(name, value)
        for name, value in variables.items()
        if name.startswith(_prefixes(services))
    }
    settings = settings_of(spec, SETTINGS)
    settings["scheduler_config"] = portable("scheduler_config", spec.scheduler_config)
    return Shared(settings, environment, files)


def with_variables(local_variables: Mapping[str, str], shared: Mapping[str, str]) -> dict[str, str]:
    """Return a machine's variables, with those of the control plane replaced by `shared`."""
    prefixes = _prefixes(SERVICES)
    return {
        **{name: value for name, value in local_variables.items() if not name.startswith(prefixes)},
        **shared,
    }


def _prefixes(services: Iterable[str]) -> tuple[str, ...]:
    return tuple(environment_prefix(f"pybernetes-{each}") for each in services)


def check(shared: Shared) -> None:
    """Raise ClusterError for an unknown file or setting."""
    unknown = [
        *(name for name in shared.files if name not in KEYS and not _COPY.fullmatch(name)),
        *(name for name in shared.settings if name not in SETTINGS),
        *(name for name in shared.environment if not name.startswith(launch.PREFIXES)),
    ]
    if unknown:
        raise ClusterError(f"this version does not know {unknown[0]!r}; upgrade Pybernetes first")


def install(spec: ClusterSpec, shared: Shared) -> ClusterSpec:
    """Write the files; return the spec with the settings, to be saved by the caller.

    Raises ClusterError as `check` does, before anything is written; OSError.
    """
    check(shared)
    for name in KEYS if "pki/ca.key" in shared.files else ():
        if name.endswith((ROTATION, CROSS_SIGNED)) and name not in shared.files:
            (spec.data_dir / name).unlink(missing_ok=True)  # from a rotation of other keys
    for name, content in shared.files.items():
        path = spec.data_dir / name
        for directory in (spec.data_dir, spec.pki, path.parent):
            directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        replace_file(path, content, 0o644 if name.endswith(".crt") else 0o600)

    def located(values: Mapping[str, Any]) -> dict[str, Any]:
        return {
            name: str(spec.data_dir / value) if value in shared.files else value
            for name, value in values.items()
        }

    return replace(spec, **located(shared.settings), environment=located(shared.environment))

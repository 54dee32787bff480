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
from pybernetes.cluster.pki.layout import CA_NAMES, CROSS_SIGNED, ROTATION, SIGNING_KEY
from pybernetes.cluster.setting_types import Machines
from pybernetes.cluster.settings import SETTINGS
from pybernetes.cluster.spec import EXTERNAL_ETCD, ClusterError, ClusterSpec
from pybernetes.component.config import environment_prefix
from pybernetes.linux.files import replace_file
from pybernetes.linux.presence import exists, is_file
from pybernetes.primitives.dataclass import dataclass


def _inherited_by(machines: Machines) -> list[str]:
    return [name for name, setting in SETTINGS.items() if setting.inherited_by is machines]


WORKER_SETTINGS = (*_inherited_by(Machines.ALL), "cluster_domain", "epoch", "cluster_id")
"""The fields of ClusterSpec that every machine inherits from the cluster."""
CONTROL_PLANE_SETTINGS = (
    *WORKER_SETTINGS,
    *_inherited_by(Machines.CONTROL_PLANE),
    "service_cidr_ipv6",
)
"""The fields that control-plane machines inherit."""
SERVICES = ("store", "apiserver", "scheduler", "controller")
_CA_FILES = ("ca.key", CROSS_SIGNED, "ca.crt")
KEYS = (
    *(str(Path("pki", directory, name)) for directory in CA_NAMES for name in _CA_FILES),
    f"pki/{SIGNING_KEY}",
    f"pki/{ROTATION}",
    *(f"pki/{EXTERNAL_ETCD}/{name}" for name in ("ca.crt", "client.crt", "client.key")),
)
"""The paths, in the data directory, of all keys and certificates that may be shared."""
COPIES = "settings"
"""The directory for copies of the files to which settings refer, such as an audit policy."""
_COPY_PATH = re.compile(rf"{COPIES}/\w+")
_PATH_LENGTH_MAX = 255
"""A longer value is not looked up as a file, because the lookup could fail with ENAMETOOLONG."""


@dataclass(frozen=True, slots=True)
class Shared:
    """The shared settings and files, ready to be sent or archived."""

    settings: dict[str, Any]
    """Fields of ClusterSpec."""
    environment: dict[str, str]
    """The environment variables that configure the services."""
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
        files = {name: path.read_bytes() for name, path in paths.items() if exists(path)}

    def attach_file(name: str, value: str) -> str:
        """Add the file that a value names to `files`; return its key there, or else the value."""
        path = spec.data_dir / value  # where services look for a relative path
        names_file = 0 < len(value) <= _PATH_LENGTH_MAX and is_file(path)
        if not names_file or name.endswith("_LOG_PATH"):
            return value
        files[f"{COPIES}/{name}"] = path.read_bytes()
        return f"{COPIES}/{name}"

    # The launch record has the variables with which the cluster was started.
    variables = {**spec.environment, **launch.read(spec).settings}
    environment = {
        name: attach_file(name, value)
        for name, value in variables.items()
        if name.startswith(_variable_prefixes(services))
    }
    settings = settings_of(spec, CONTROL_PLANE_SETTINGS)
    settings["scheduler_config"] = attach_file("scheduler_config", spec.scheduler_config)
    return Shared(settings, environment, files)


def with_variables(
    local_variables: Mapping[str, str], shared_variables: Mapping[str, str]
) -> dict[str, str]:
    """Return a machine's environment variables, with the control plane's replaced."""
    prefixes = _variable_prefixes(SERVICES)
    return {
        **{name: value for name, value in local_variables.items() if not name.startswith(prefixes)},
        **shared_variables,
    }


def _variable_prefixes(services: Iterable[str]) -> tuple[str, ...]:
    return tuple(environment_prefix(f"pybernetes-{service}") for service in services)


def check(shared: Shared) -> None:
    """Raise ClusterError for an unknown file or setting."""
    unknown = [
        *(name for name in shared.files if name not in KEYS and not _COPY_PATH.fullmatch(name)),
        *(name for name in shared.settings if name not in CONTROL_PLANE_SETTINGS),
        *(name for name in shared.environment if not name.startswith(launch.PREFIXES)),
    ]
    if unknown:
        raise ClusterError(f"this version does not know {unknown[0]!r}; upgrade Pybernetes first")


def install(spec: ClusterSpec, shared: Shared) -> ClusterSpec:
    """Write the files; return the spec with the settings, to be saved by the caller.

    Raises ClusterError as `check` does, before anything is written; OSError.
    """
    check(shared)
    if "pki/ca.key" in shared.files:
        # Delete the state and the cross-signed certificates of an earlier key rotation on this
        # machine, because they do not fit the new keys.
        for name in KEYS:
            if name.endswith((ROTATION, CROSS_SIGNED)) and name not in shared.files:
                (spec.data_dir / name).unlink(missing_ok=True)
    for name, content in shared.files.items():
        path = spec.data_dir / name
        for directory in (spec.data_dir, spec.pki, path.parent):
            directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        replace_file(path, content, 0o644 if name.endswith(".crt") else 0o600)

    def with_local_paths(values: Mapping[str, Any]) -> dict[str, Any]:
        return {
            name: str(spec.data_dir / value) if value in shared.files else value
            for name, value in values.items()
        }

    return replace(
        spec, **with_local_paths(shared.settings), environment=with_local_paths(shared.environment)
    )

"""Encodes and decodes control-plane.json, the part of an archive that is not in the store.

It has the cluster's spec, CAs, private keys and settings, and the roster of its machines.
"""

import os
from dataclasses import asdict, fields, replace
from pathlib import Path
from typing import Any

import msgspec

from pybernetes.cluster import launch, migrations
from pybernetes.cluster.pki.layout import CA_NAMES, SIGNING_KEY
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.machinery.errors import BadRequest

from ..machines import control_plane_files, core, roster
from ..machines.control_plane_files import COPIES, SERVICES, Shared
from ..machines.core import Machine, Machines

NODE_SERVICES = ("nodeagent", "proxy")
SIMULATED_CONFIG = f"{COPIES}/simulated_config"
"""The key in `Shared.files` for a copy of the file that `spec.simulated_config` names."""
LOCAL_FIELDS = ("data_dir", "ports", "environment")
"""The machine-specific fields of ClusterSpec."""
REQUIRED_FILES = (
    *(str(Path("pki", ca, name)) for ca in CA_NAMES for name in ("ca.crt", "ca.key")),
    f"pki/{SIGNING_KEY}",
)
"""The files without which a cluster cannot be restored."""


class _ControlPlaneFile(msgspec.Struct, frozen=True):
    """The layout of control-plane.json. Its `settings` override the same fields of `spec`."""

    spec: dict[str, Any]
    settings: dict[str, Any]
    environment: dict[str, str]
    files: dict[str, bytes]
    machines: dict[str, Machine] = {}


def collect(spec: ClusterSpec) -> Shared:
    """Read the files and settings for an archive. Raises ClusterError or OSError.

    `pybernetes down` discards the settings that came from environment variables. So for a stopped
    cluster, they are taken from the environment of this process.
    """
    is_stopped = not launch.exists(spec)
    if is_stopped:
        spec = replace(spec, environment={**spec.environment, **launch.settings_of(os.environ)})
    shared = control_plane_files.collect(spec, (*SERVICES, *NODE_SERVICES))
    if spec.simulated_config:
        shared.files[SIMULATED_CONFIG] = Path(spec.simulated_config).read_bytes()
    if missing := _missing_files(shared):
        raise ClusterError(f"cannot back up the cluster: {spec.data_dir / missing[0]} is missing")
    return shared


def encode(spec: ClusterSpec, shared: Shared) -> bytes:
    """Return the content of control-plane.json."""
    portable_fields = {
        name: value for name, value in asdict(spec).items() if name not in LOCAL_FIELDS
    }
    return msgspec.json.encode(
        _ControlPlaneFile(portable_fields, **asdict(shared), machines=roster.saved_copy(spec))
    )


def decode(content: bytes, data_dir: Path) -> tuple[ClusterSpec, Shared, Machines]:
    """Parse control-plane.json, for a cluster in `data_dir`. Raises ClusterError."""
    type_by_field: dict[str, Any] = {
        field.name: field.type for field in fields(ClusterSpec) if field.name not in LOCAL_FIELDS
    }

    def convert(values: dict[str, Any]) -> dict[str, Any]:
        if unknown := sorted(values.keys() - type_by_field.keys()):
            raise ClusterError(f"the archive has the setting {unknown[0]!r}: upgrade pybernetes")
        return {name: msgspec.convert(value, type_by_field[name]) for name, value in values.items()}

    try:
        decoded = msgspec.json.decode(content, type=_ControlPlaneFile)
        values = migrations.upgraded(decoded.spec | decoded.settings)
        spec = ClusterSpec(data_dir, **convert(values))
        # Validate the address and ports that each machine reported, except for removed machines.
        for machine in core.present(decoded.machines).values():
            core.check_report(machine.report, is_control_plane=machine.is_control_plane)
    except (msgspec.DecodeError, TypeError, UnicodeError, RecursionError, BadRequest) as error:
        raise ClusterError(f"the archive's settings are invalid: {error}") from None
    shared = Shared(decoded.settings, decoded.environment, decoded.files)
    control_plane_files.check(shared)
    if any("=" in name or "\0" in name + value for name, value in decoded.environment.items()):
        raise ClusterError("the archive's settings are invalid: not an environment variable")
    if missing := _missing_files(shared):
        raise ClusterError(f"the archive lacks {missing[0]}")
    return spec, shared, decoded.machines


def _missing_files(shared: Shared) -> list[str]:
    return [name for name in REQUIRED_FILES if name not in shared.files]

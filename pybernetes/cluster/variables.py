"""The environment variables that a cluster remembers, in `ClusterSpec.environment`.

They are those that configure its services. A variable stays until `up` gets another value for it,
and an empty value removes it.
"""

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace

from pybernetes.component.config import ConfigError, environment_prefix, parse

from . import launch, programs
from .plan import processes
from .spec import ClusterError, ClusterSpec, load, save


def remembered(spec: ClusterSpec) -> dict[str, str]:
    """Return the variables of the cluster's last start. Raises ClusterError."""
    # Up to 0.6.0, only the launch record had the variables of a cluster on one machine.
    return _without_empty(spec.environment | launch.read(spec).settings)


def apply(spec: ClusterSpec) -> ClusterSpec:
    """Give the spec and this process the remembered variables, changed by this process's own.

    Raises ClusterError.
    """
    given = launch.settings_of(os.environ)
    merged = _without_empty(remembered(spec) | given)
    for name in given.keys() - merged.keys():
        del os.environ[name]
    os.environ.update(merged)
    return replace(spec, environment=merged)


def check_changed(spec: ClusterSpec, earlier: Mapping[str, str]) -> None:
    """Raise ClusterError for a new value that is invalid or has no effect, before it is saved."""
    changed = {name for name, value in spec.environment.items() if earlier.get(name) != value}
    for name in launch.overridden(spec, spec.environment):
        if name in changed:
            raise ClusterError(f"{name} has no effect, because `up` sets this flag; unset it")
    for process in processes(spec):
        prefix = environment_prefix(process.program)
        if any(name.startswith(prefix) for name in changed):
            config_class = programs.load(process.program).Config
            try:
                parse(config_class, process.program, process.flags, spec.environment)
            except ConfigError as error:
                raise ClusterError(f"{process.name}: {error}") from error


def save_recorded(spec: ClusterSpec) -> None:
    """Copy the launch record's variables to cluster.json, if that lacks them. Raises OSError."""
    with suppress(ClusterError):  # a file is damaged, which must not keep the cluster from stopping
        saved = load(spec.data_dir)
        if saved and remembered(saved) != saved.environment:
            save(replace(saved, environment=remembered(saved)))


def _without_empty(variables: dict[str, str]) -> dict[str, str]:
    return {name: value for name, value in variables.items() if value}

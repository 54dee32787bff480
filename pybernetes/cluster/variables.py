"""The environment variables that a cluster remembers, in `ClusterSpec.environment`.

They are those that configure its services. A variable stays until `up` gets another value for it,
and an empty value removes it.
"""

import os
from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace

from . import launch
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


def refuse_overridden(spec: ClusterSpec, earlier_names: Collection[str]) -> None:
    """Raise ClusterError for a new variable that would have no effect."""
    for name in launch.overridden(spec, spec.environment):
        if name not in earlier_names:
            raise ClusterError(f"{name} has no effect, because `up` sets this flag; unset it")


def save_in_spec(spec: ClusterSpec, variables: dict[str, str] | None = None) -> None:
    """Write variables to cluster.json; by default the `remembered` ones. Raises OSError."""
    with suppress(ClusterError):  # a file is damaged, which must not keep the cluster from stopping
        if saved := load(spec.data_dir):
            environment = remembered(saved) if variables is None else variables
            if environment != saved.environment:
                save(replace(saved, environment=environment))


def _without_empty(variables: dict[str, str]) -> dict[str, str]:
    return {name: value for name, value in variables.items() if value}

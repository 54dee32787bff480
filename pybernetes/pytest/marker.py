"""Reads `@pytest.mark.pybernetes(...)`, which says what cluster the `pyb` fixture uses.

The marker's settings and their defaults are the arguments of `pyb_factory(...)`.
"""

import inspect
from dataclasses import field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from pybernetes.primitives.dataclass import dataclass

from .clusters import Clusters, validate_strict

if TYPE_CHECKING:
    from pybernetes.testbed.snapshot import Snapshot

FACTORY_ONLY = ("scheduler_config",)
"""The arguments of `pyb_factory` that the marker does not take."""
SETTING_DEFAULTS = {
    name: parameter.default
    for name, parameter in inspect.signature(Clusters.__call__).parameters.items()
    if parameter.kind is parameter.KEYWORD_ONLY and name not in FACTORY_ONLY
}
"""The marker's settings with their defaults. Calling `pyb_factory` runs `Clusters.__call__`."""
NOT_WITH_FULL = ("controllers", "runtime", "images", "snapshot")
"""The arguments that cannot be combined with `full=True`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterChoice:
    """The cluster that a test asks for. The defaults are those of a test without the marker."""

    is_dedicated: bool = False
    """Whether the test gets a cluster of its own, instead of a namespace in a shared one."""
    is_full: bool = False
    """Whether pods get images and networks of their own, as with `pybernetes up --full`."""
    is_strict: bool | None = None
    """The marker's `strict`. None leaves the choice to --pyb-strict."""
    settings: dict[str, Any] = field(default_factory=dict)
    snapshot: object = None
    """The marker's `snapshot` as the user wrote it; `find_snapshot` checks it."""


def usage() -> str:
    """Return the marker's signature and description, for `pytest --markers` and for errors."""
    settings = ", ".join(
        f'{name}="{default}"' if isinstance(default, str) else f"{name}={default}"
        for name, default in SETTING_DEFAULTS.items()
    )
    return (
        f'pybernetes(isolation="namespace", {settings}, snapshot=None, full=False):'
        " configure the `pyb` fixture;"
        ' isolation="cluster" or any other argument but full and strict gives'
        " the test its own cluster;"
        " snapshot names a fixture that returns pyb.snapshot(), or a file from `pybernetes save`;"
        " full=True, as `pybernetes up --full`, gives pods images and networks of their own;"
        " strict=True, as `pybernetes up --strict`, also forgives nothing that Kubernetes does not"
    )


def parse(marker: pytest.Mark | None) -> ClusterChoice:
    """Return the cluster that a test's marker asks for. Raises pytest.UsageError."""
    if marker is None:
        return ClusterChoice()
    arguments = dict(marker.kwargs)
    is_full = bool(arguments.pop("full", False))
    is_strict = arguments.pop("strict", None)
    try:
        validate_strict(is_strict)
    except ValueError as error:
        raise _error(str(error)) from None
    if arguments.get("snapshot") is None:
        arguments.pop("snapshot", None)
    # Any setting or snapshot implies that the test gets a cluster of its own.
    isolation = arguments.pop("isolation", "cluster" if arguments else "namespace")
    unknown = [name for name in arguments if name not in (*SETTING_DEFAULTS, "snapshot")]
    if marker.args or unknown:
        invalid = ", ".join(unknown) or "positional arguments"
        raise pytest.UsageError(f"pytest.mark.pybernetes does not take {invalid}; usage: {usage()}")
    if isolation not in ("namespace", "cluster") or (isolation == "namespace" and arguments):
        raise _error(
            f"isolation: Invalid value: {isolation!r}: must be"
            ' "namespace", without any other argument, or "cluster"'
        )
    conflicts = [name for name in NOT_WITH_FULL if name in arguments]
    if is_full and conflicts:
        raise _error(f"{', '.join(conflicts)}: Forbidden: not together with full=True")
    snapshot = arguments.pop("snapshot", None)
    setting_names = [*arguments] if is_strict is None else [*arguments, "strict"]
    if snapshot is not None and setting_names:
        raise _error(
            f"{', '.join(setting_names)}: Forbidden: a snapshot has the settings of the cluster in"
            " which it was taken"
        )
    return ClusterChoice(
        is_dedicated=isolation == "cluster",
        is_full=is_full,
        is_strict=is_strict,
        settings=arguments,
        snapshot=snapshot,
    )


def find_snapshot(request: pytest.FixtureRequest, snapshot: object) -> "Snapshot | Path":
    """Return the value of the fixture that the marker's `snapshot` names, or else that file."""
    from pybernetes.testbed.snapshot import Snapshot  # slow to import

    invalid = f"snapshot: Invalid value: {snapshot!r}"
    if isinstance(snapshot, Path):
        return request.config.rootpath / snapshot
    if not isinstance(snapshot, str):
        raise _error(f"{invalid}: must be the name of a fixture, or a path")
    try:
        value = request.getfixturevalue(snapshot)
    except pytest.FixtureLookupError as error:
        if error.argname != snapshot:  # the fixture exists, but needs one that does not
            raise
        path = request.config.rootpath / snapshot
        if path.is_file():
            return path
        raise _error(f"{invalid}: there is no such fixture, or file {path}") from None
    if isinstance(value, Snapshot) or (isinstance(value, Path) and value.is_file()):
        return value
    raise _error(
        f"{invalid}: the fixture must return pyb.snapshot() or the path of a file,"
        f" not {type(value).__name__}"
    )


def _error(message: str) -> pytest.UsageError:
    return pytest.UsageError(f"pytest.mark.pybernetes: {message}")

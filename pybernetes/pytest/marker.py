"""Reads `@pytest.mark.pybernetes(...)`, which says what cluster the `pyb` fixture uses.

The marker's settings and their defaults are the arguments of `pyb_factory(...)`.
"""

import inspect
from collections.abc import Collection, Mapping
from dataclasses import field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.primitives.dataclass import dataclass

from .clusters import Clusters, as_text, mounts_setting, require_bool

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
MARKER_ONLY = ("isolation", "snapshot", "full")
SHARED_SETTINGS = ("strict",)
"""The settings for which tests can share a cluster. Any other gives a test its own."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterChoice:
    """The cluster that a test asks for. The defaults are those of a test without a marker."""

    is_dedicated: bool = False
    """Whether the test gets a cluster of its own, instead of a namespace in a shared one."""
    settings: dict[str, Any] = field(default_factory=dict)
    """The arguments of `pyb_factory` that the markers set; `full` appears as `images`."""
    snapshot: object = None
    """The marker's `snapshot` as the user wrote it; `find_snapshot` checks it."""

    @property
    def changed_settings(self) -> dict[str, Any]:
        """The settings that differ from their defaults."""
        return {
            name: value for name, value in self.settings.items() if value != SETTING_DEFAULTS[name]
        }


def usage() -> str:
    """Return the marker's signature and description, for `pytest --markers` and for errors."""
    settings = ", ".join(
        f'{name}="{default}"' if isinstance(default, str) else f"{name}={default}"
        for name, default in SETTING_DEFAULTS.items()
    )
    return (
        f'pybernetes(isolation="namespace", {settings}, snapshot=None, full=True):'
        " configure the `pyb` fixture;"
        ' isolation="cluster" or any other argument but full and strict gives'
        " the test its own cluster;"
        " snapshot names a fixture that returns pyb.snapshot(), or a file from `pybernetes save`;"
        " with full=False, pods run the host's programs instead of their images;"
        " strict=False shortens Kubernetes' waits, as `pybernetes up --no-strict` does"
    )


def choice_of(test: pytest.Item) -> ClusterChoice:
    """Return the cluster that a test's markers ask for. Raises pytest.UsageError."""
    arguments = merged_arguments(test)
    snapshot = arguments.pop("snapshot", None)
    isolation = arguments.pop("isolation", None)
    full = arguments.pop("full", None)
    needs_own_cluster = snapshot is not None or bool(arguments.keys() - SHARED_SETTINGS)
    is_sharing_impossible = isolation == "namespace" and needs_own_cluster
    if isolation not in (None, "namespace", "cluster") or is_sharing_impossible:
        raise _error(
            f"isolation: Invalid value: {isolation!r}: must be"
            ' "namespace", without any other argument, or "cluster"'
        )
    if full is not None:
        arguments.setdefault("images", "always" if full else "never")
    return ClusterChoice(
        is_dedicated=needs_own_cluster or isolation == "cluster",
        settings=arguments,
        snapshot=snapshot,
    )


def merged_arguments(test: pytest.Item) -> dict[str, Any]:
    """Return the arguments of the markers of a test, its classes and its module.

    For each argument, the marker that is closest to the test wins. Raises pytest.UsageError.
    """
    merged: dict[str, Any] = {}
    for marker in test.iter_markers("pybernetes"):  # the closest first
        _validate(marker)
        # `full` and `images` are two spellings of one setting.
        overridden = ("full", "images") if merged.keys() & {"full", "images"} else ()
        for name, value in marker.kwargs.items():
            if name not in overridden:
                merged.setdefault(name, value)
    return merged


def _validate(marker: pytest.Mark) -> None:
    arguments = marker.kwargs
    unknown = [name for name in arguments if name not in (*SETTING_DEFAULTS, *MARKER_ONLY)]
    if marker.args or unknown:
        invalid = ", ".join(unknown) or "positional arguments"
        raise pytest.UsageError(f"pytest.mark.pybernetes does not take {invalid}; usage: {usage()}")
    try:
        for name in arguments.keys() & {"full", "strict"}:
            require_bool(name, arguments[name])
    except ValueError as error:
        raise _error(str(error)) from None
    if "full" in arguments and "images" in arguments:
        full = arguments["full"]
        if full != (arguments["images"] == "always"):
            raise _error(f'images: Forbidden: "{arguments["images"]}" contradicts full={full}')


def require_followed(choice: ClusterChoice, fixtures: Collection[str]) -> None:
    """Raise pytest.UsageError if a test's fixtures would ignore a setting of its markers."""
    names = ", ".join(choice.changed_settings)
    if not names:
        return
    if "pyb_cluster" in fixtures:
        raise _error(
            f"{names}: Forbidden: pyb_cluster lasts for the whole session, so it cannot follow a"
            " marker; pass these settings to pyb_factory instead"
        )
    if "pyb" not in fixtures:
        raise _error(
            f"{names}: Forbidden: the marker configures `pyb`, which this test does not use; pass"
            " these settings to pyb_factory instead"
        )


def require_settings(spec: ClusterSpec, settings: Mapping[str, Any], *, whose: str) -> None:
    """Raise pytest.UsageError if a cluster that exists already lacks a setting of a marker."""
    for name, value in settings.items():
        actual = getattr(spec, name)
        is_unused = name == "images" and spec.runtime != "process"
        wanted = mounts_setting(value) if name == "mounts" else as_text(value)
        if str(actual) != wanted and not is_unused:
            raise _error(f"{name}: Invalid value: {value!r}: {whose} has {name}={actual!r}")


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

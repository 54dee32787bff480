"""The launch record of a running cluster: code version, environment settings and owner.

The record exists from `pybernetes up` until `down`. With it a later `up` detects a package upgrade,
or a request for other settings than the running services have. A "setting" here is one of the
`variables`.
"""

import os
from collections.abc import Mapping
from dataclasses import asdict, field, replace

import orjson

from pybernetes.component import code_version
from pybernetes.component.config import environment_prefix, variable_of
from pybernetes.component.rpc.transports import VARIABLE as TRANSPORT_VARIABLE
from pybernetes.linux.files import replace_file
from pybernetes.linux.pids import read_proc_file, start_time
from pybernetes.primitives.dataclass import dataclass

from .plan import processes
from .programs import MODULES
from .spec import ClusterError, ClusterSpec

FILE = "launch.json"
PREFIXES = tuple(map(environment_prefix, MODULES))
"""The prefixes of the environment variables that configure services."""


@dataclass(frozen=True, slots=True)
class Launch:
    """The content of launch.json."""

    code: str = ""
    """The version of the code that started the cluster; empty if that release kept no record."""
    settings: dict[str, str] = field(default_factory=dict)
    owner: int | None = None
    """The pid of the process whose exit stops the cluster, if there is one."""
    owner_start_time: str | None = None
    """When the owner started, to tell it from a later process with the same pid."""

    @property
    def living_owner(self) -> int | None:
        """The pid of the owner, unless that process has exited."""
        is_alive = self.owner is not None and start_time(self.owner) == self.owner_start_time
        return self.owner if is_alive else None


def settings_of(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that configure services."""
    return {name: value for name, value in environ.items() if name.startswith(PREFIXES)}


def environment_of(pid: int) -> dict[str, str]:
    """Return the environment variables with which a process was started."""
    variables = (read_proc_file(pid, "environ") or "").split("\0")
    assignments = (variable.partition("=") for variable in variables)
    return {name: value for name, _, value in assignments}


def overridden(spec: ClusterSpec, environ: Mapping[str, str]) -> list[str]:
    """Return the variables that have no effect, because a service's command line overrides them.

    Every flag has a variable: `--data-dir` corresponds to the service's prefix plus `DATA_DIR`.
    """
    set_by_flags = {
        variable_of(environment_prefix(process.program), flag.partition("=")[0])
        for process in processes(spec)
        for flag in process.flags
    }
    return sorted(set_by_flags & environ.keys())


def record(spec: ClusterSpec, owner: int | None) -> None:
    """Record that this process starts the cluster. Raises OSError."""
    started = None if owner is None else start_time(owner)
    launch = Launch(
        code=code_version.running(),
        settings=settings_of(os.environ),
        owner=owner,
        owner_start_time=started,
    )
    # Skip a needless write, so that a supervisor can be replaced even on a full disk.
    if launch != read(spec):
        _write(spec, launch)


def hand_over(spec: ClusterSpec, supervisor: int) -> dict[str, str]:
    """Record the settings for a running supervisor's successor; return them. Raises OSError.

    `supervisor` is a pid. If an old release started it, there is no record, and the settings are
    read from the supervisor's environment. The first variables may be missing there, because
    setting a process title overwrites them.
    """
    launch = read(spec)
    if not exists(spec):
        launch = Launch(settings=settings_of(environment_of(supervisor)))
    settings = {**launch.settings, **settings_of(os.environ)}
    _write(spec, replace(launch, settings=settings))
    return settings


def replace_settings(spec: ClusterSpec, settings: dict[str, str]) -> None:
    """Change the settings for the next supervisor, unless the cluster is down. Raises OSError."""
    if exists(spec):
        _write(spec, replace(read(spec), settings=settings))


def _write(spec: ClusterSpec, launch: Launch) -> None:
    replace_file(spec.run / FILE, orjson.dumps(asdict(launch)))


def read(spec: ClusterSpec) -> Launch:
    """Return the record; an empty one if there is none. Raises ClusterError."""
    try:
        content = orjson.loads((spec.run / FILE).read_bytes())
        # Filter again, because release 0.4.0 also recorded TRANSPORT_VARIABLE.
        settings = settings_of(dict(content["settings"]))
        return Launch(
            code=content["code"],
            settings=settings,
            owner=content["owner"],
            owner_start_time=content["owner_start_time"],
        )
    except FileNotFoundError:
        return Launch()
    except (ValueError, KeyError, TypeError) as error:
        raise ClusterError(
            f"{spec.run / FILE} is damaged; run `pybernetes down`, then `pybernetes up` with your"
            " settings"
        ) from error


def is_current(spec: ClusterSpec) -> bool:
    """Return whether the cluster is known to run the code of this process."""
    try:
        return read(spec).code == code_version.running()
    except ClusterError:
        return False


def exists(spec: ClusterSpec) -> bool:
    """Return whether the cluster was started and has not been stopped with `down`."""
    return (spec.run / FILE).exists()


def forget(spec: ClusterSpec) -> None:
    """Delete the record: the cluster is down."""
    (spec.run / FILE).unlink(missing_ok=True)


def refuse_other_settings(spec: ClusterSpec, environ: Mapping[str, str]) -> None:
    """Raise ClusterError if `environ` asks for a setting that the running services do not have.

    The RPC transport, which the spec stores, is compared too. If `launch.code` is empty, the
    running settings are not known for sure, and nothing is refused.
    """
    launch = read(spec)
    transport = environ.get(TRANSPORT_VARIABLE) or spec.transport
    running = {**launch.settings, TRANSPORT_VARIABLE: spec.transport}
    requested = {**settings_of(environ), TRANSPORT_VARIABLE: transport}
    for name, value in requested.items():
        if launch.code and running.get(name, "") != value:
            detail = "with another value" if name in running else "without it"
            raise ClusterError(
                f"{name}: this cluster is running {detail}; run `pybernetes down`, then"
                " `pybernetes up` with this variable"
            )

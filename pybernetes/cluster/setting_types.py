"""The types with which settings.py declares the settings of a cluster."""

import dataclasses
from enum import Enum, StrEnum, auto
from typing import Any, cast

from pybernetes.primitives.dataclass import dataclass


class Group(StrEnum):
    """The section of `pybernetes up --help` that lists a flag. The value is its title."""

    PODS = "pods and images"
    NODES = "nodes and autoscaling"
    NETWORK = "network"
    CONTROL_PLANE = "control plane"
    STORE = "store and backups"
    MACHINES = "several machines"
    OTHER = "other"


class Syntax(Enum):
    """How the text of a flag becomes the value of its setting."""

    BY_TYPE = auto()
    """A string or a number, as the field's type says. A bool has --NAME and --no-NAME."""
    LIST = auto()
    """Comma-separated items. Repeating the flag adds to them."""
    FILE = auto()
    """A file name, which is stored as an absolute path."""
    DOCKER_CONFIG = auto()
    """Like FILE, but the flag without a value names Docker's own config.json."""
    MOUNTS = auto()
    """Like LIST, with the items of `mounts.parse`."""
    BACKUP_LOCATION = auto()
    """A directory or an s3:// URL."""


class Changes(Enum):
    """When `up` may change a setting of an existing cluster."""

    NEVER = auto()
    AFTER_DOWN = auto()
    WHILE_RUNNING = auto()
    """`operations/start/up.py` must then apply the new value to the running cluster."""


class Machines(Enum):
    """Some of the machines of a multi-machine cluster."""

    NONE = auto()
    CONTROL_PLANE = auto()
    ALL = auto()


class Service(Enum):
    """A service that can receive a setting as a flag."""

    STORE = auto()
    APISERVER = auto()
    CONTROLLER = auto()
    NODE_AGENT = auto()
    PROXY = auto()


@dataclass(frozen=True, slots=True)
class Setting[T]:
    """Everything that is declared about one setting, except its name and type."""

    default: T
    help: str
    """The flag's text in `up --help`, where `{default}` stands for the default."""
    metavar: str | None = None
    group: Group | None = None
    """None lists the flag among the first, most common ones."""
    flag: str = ""
    """The flag, if it is not the field's name with dashes."""
    syntax: Syntax = Syntax.BY_TYPE
    choices: tuple[str, ...] = ()
    """The supported values, if they can be listed. validation.py has all other rules."""
    changes: Changes = Changes.AFTER_DOWN
    passed_to: tuple[Service, ...] = ()
    """The services that get the same flag, unless the setting has its default value."""
    inherited_by: Machines = Machines.NONE
    """The machines that take the cluster's value when they run `pybernetes join`."""
    is_in_bootstrap_kubeconfig: bool = False
    """Whether a node that joins by TLS bootstrapping finds the flag in its kubeconfig."""
    needs_control_plane: bool = False
    """Whether `up` refuses the flag on a worker machine, where it would have no effect."""
    works_in_docker: bool = True
    """Whether `up --in-docker` passes the flag on to the cluster in the container."""

    def field(self) -> T:
        """Return a dataclass field that has the default, and carries this declaration."""
        field: Any = dataclasses.field(default=self.default, metadata={Setting: self})
        return cast("T", field)

"""What `Pyb` and `AsyncPyb` have in common."""

from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, TypeVar

from .faults import Faults, Requests
from .namespace import Namespace

if TYPE_CHECKING:
    from .pyb import Cluster

P = ParamSpec("P")
R = TypeVar("R")
Until = str | Callable[[R], object]
Method = Callable[Concatenate[Namespace["Cluster"], P], Coroutine[Any, Any, R]]


class PybBase:
    """The properties shared by `Pyb` and `AsyncPyb`."""

    def __init__(self, of: "Namespace[Cluster]") -> None:
        self._operations = of

    @property
    def cluster(self) -> "Cluster":
        """The cluster that contains the namespace."""
        return self._operations.cluster

    @property
    def namespace(self) -> str:
        """The name of the namespace."""
        return self._operations.name

    @property
    def kubeconfig(self) -> Path:
        """The path of an administrator kubeconfig that defaults to this namespace."""
        return self._operations.kubeconfig

    @property
    def faults(self) -> Faults:
        """Makes the requests and watches of this namespace's operators fail or wait."""
        return Faults(self._operations)

    @property
    def requests(self) -> Requests:
        """The requests that this namespace's operators have made."""
        return Requests(self._operations)

"""The interface by which an embedding program, such as `pybernetes kind`, extends the agent."""

from collections.abc import AsyncGenerator, Sequence
from typing import Protocol

from pybernetes.api.core_v1 import Pod
from pybernetes.client.informer import Informer
from pybernetes.rules.host_ports import Claim

from ..runtime.protocol import LogLine
from .reporter import MirrorReporter


class Extension(Protocol):
    """Adds host ports, and mirror pods for processes that the agent does not run."""

    @property
    def host_ports(self) -> Sequence[Claim]:
        """Ports for which the proxy listens, besides those of pods."""
        ...

    def find(self, namespace: str, name: str) -> Pod | None:
        """Return the static pod that represents a process that the agent does not run."""
        ...

    def logs(self, pod: Pod, *, follow: bool, tail: int | None) -> AsyncGenerator[LogLine]:
        """Yield the log of a pod that `find` returned."""
        ...

    async def run(self, pods: Informer[Pod], reporter: MirrorReporter) -> None:
        """Create the mirror pods and keep their status current; `pods` are the node's."""
        ...

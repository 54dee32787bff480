"""The steps of a history. A history has one Service, and at most one open connection at a time."""

from enum import StrEnum

from pybernetes.primitives.dataclass import dataclass

NODE = "node"
"""The client in the node's own network. Any other client is a pod."""
SILENT = "silent"
"""An endpoint outside the cluster whose packets are lost."""
UNREACHABLE = "unreachable"
"""An endpoint outside the cluster for which a router reports that there is no such host."""


class Protocol(StrEnum):
    TCP = "TCP"
    UDP = "UDP"


class Front(StrEnum):
    """Where a client looks for the Service."""

    CLUSTER_IP = "the ClusterIP"
    MISSING_PORT = "a port that the Service lacks"
    NODE_PORT = "the NodePort"
    LOOPBACK_NODE_PORT = "the NodePort on 127.0.0.1"
    LOAD_BALANCER = "the load balancer"
    EXTERNAL_IP = "the external IP"
    NAME = "the addresses of the Service's name"
    ALIAS = "the addresses of an ExternalName Service for that name"


class Behavior(StrEnum):
    """What a pod's server does with new clients. One for UDP only answers, refuses or stalls."""

    ANSWERS = "answers"
    REFUSES = "does not listen"
    STALLS = "accepts and never reads"
    RESETS = "resets after the request"
    CLOSES = "closes after the request"
    OVERFLOWS = "has a full backlog"


class End(StrEnum):
    """An end of the open connection."""

    CLIENT = "client"
    SERVER = "server"

    @property
    def other(self) -> End:
        return End.SERVER if self is End.CLIENT else End.CLIENT


# Changes of objects. The next other step waits until the proxy has learned of them.


@dataclass(frozen=True, slots=True)
class Service:
    """Create or replace the Service."""

    type: str = "ClusterIP"
    port: int = 8080
    is_headless: bool = False
    has_selector: bool = True
    has_named_target: bool = False
    """The name stands for another port number in each pod."""
    has_external_ip: bool = False
    publishes_unready: bool = False
    affinity_s: int = 0
    internal_policy: str = "Cluster"
    external_policy: str = "Cluster"
    admits_clients: bool = True
    """If not, `loadBalancerSourceRanges` has only an address that no client has."""


@dataclass(frozen=True, slots=True)
class DeleteService:
    pass


@dataclass(frozen=True, slots=True)
class Endpoint:
    """An entry of an EndpointSlice: a pod, `SILENT` or `UNREACHABLE`."""

    target: str
    is_serving: bool = True
    is_terminating: bool = False
    is_local: bool = True
    """If not, the entry names another node."""


@dataclass(frozen=True, slots=True)
class SetEndpoints:
    """Write the EndpointSlice of a Service without a selector."""

    endpoints: tuple[Endpoint, ...]


@dataclass(frozen=True, slots=True)
class SetReady:
    pod: str
    is_ready: bool


@dataclass(frozen=True, slots=True)
class SetSelected:
    """Change a pod's labels so that the Service selects it, or does not."""

    pod: str
    is_selected: bool


@dataclass(frozen=True, slots=True)
class Terminate:
    """Delete a pod, which goes on serving during a long grace period."""

    pod: str


@dataclass(frozen=True, slots=True)
class Remove:
    """Close a pod's sockets as an exiting process does, and delete the pod."""

    pod: str


# What happens to peers, unnoticed by the cluster.


@dataclass(frozen=True, slots=True)
class Behave:
    pod: str
    behavior: Behavior


@dataclass(frozen=True, slots=True)
class Vanish:
    """Drop all packets to and from a pod. With a duration, the next step does not wait for it."""

    pod: str
    for_s: float | None = None


@dataclass(frozen=True, slots=True)
class Reappear:
    pod: str


@dataclass(frozen=True, slots=True)
class Wait:
    duration_s: float


# New clients.


@dataclass(frozen=True, slots=True)
class Sample:
    """Send many requests, each from a new socket, and count their outcomes."""

    client: str
    front: Front


@dataclass(frozen=True, slots=True)
class ShowSource:
    """Ask whether a backend sees the address of a client pod, which may be that backend."""

    client: str
    front: Front
    pod: str


@dataclass(frozen=True, slots=True)
class Resolve:
    """Look up `Front.NAME` or `Front.ALIAS` in cluster DNS."""

    front: Front


@dataclass(frozen=True, slots=True)
class Pin:
    """Send one request. Of the interchangeable pods, the one that answers gets the first name.

    Later steps can thus name the pod that session affinity has chosen at random.
    """

    client: str
    front: Front
    pods: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Roam:
    """Send requests with pauses between them, and tell whether another pod ever answers."""

    client: str
    front: Front
    pause_s: float


# The open connection, or UDP flow.


@dataclass(frozen=True, slots=True)
class Open:
    """Connect again and again until this pod answers, and keep that connection."""

    client: str
    front: Front
    pod: str


@dataclass(frozen=True, slots=True)
class Ask:
    """Send a request in the UDP flow."""


@dataclass(frozen=True, slots=True)
class Push:
    """Let a pod send a datagram, unasked, to the client that it answered last."""

    pod: str


@dataclass(frozen=True, slots=True)
class Send:
    end: End
    size_bytes: int = 100


@dataclass(frozen=True, slots=True)
class Fill:
    """Send until the connection takes no more."""

    end: End


@dataclass(frozen=True, slots=True)
class Receive:
    """Read all that the other end has sent. If that is nothing, wait for EOF or an error."""

    end: End
    timeout_s: float = 5.0


@dataclass(frozen=True, slots=True)
class AwaitFailure:
    """Wait without reading until the connection fails, and measure the time."""

    end: End
    timeout_s: float


@dataclass(frozen=True, slots=True)
class HalfClose:
    end: End


@dataclass(frozen=True, slots=True)
class Close:
    end: End
    resets: bool = False


@dataclass(frozen=True, slots=True)
class SetKeepalive:
    end: End
    idle_s: int
    interval_s: int
    probes: int


@dataclass(frozen=True, slots=True)
class SetUserTimeout:
    end: End
    timeout_s: int


Change = Service | DeleteService | SetEndpoints | SetReady | SetSelected | Terminate | Remove
Accident = Behave | Vanish | Reappear | Wait
Visit = ShowSource | Resolve | Pin | Roam | Open | Ask | Push
TcpCall = Send | Fill | Receive | AwaitFailure | HalfClose | Close | SetKeepalive | SetUserTimeout
Step = Change | Accident | Sample | Visit | TcpCall


@dataclass(frozen=True, slots=True)
class History:
    """At the start, every backend is selected, ready and answers."""

    theme: str
    protocol: Protocol
    backends: tuple[str, ...]
    clients: tuple[str, ...]
    """The pods that are only clients."""
    steps: tuple[Step, ...]

    @property
    def uses_dns(self) -> bool:
        return any(isinstance(step, Resolve) for step in self.steps)

"""A history while it is generated, and the random choices that all themes share."""

import random
from dataclasses import replace
from typing import Any

from .steps import NODE, Front, History, Protocol, Sample, Service, Step

BACKENDS = ("a", "b", "c", "d")
ENDPOINTS_MAX = len(BACKENDS)
CLIENT = "client"
SECOND_CLIENT = "second-client"
TYPES = ("ClusterIP", "NodePort", "LoadBalancer")
PORTS = (80, 443, 5432, 8080)


class Script:
    def __init__(self, seed: int) -> None:
        self.rng = random.Random(seed)
        self.protocol = Protocol.TCP
        self.backends: tuple[str, ...] = ()
        self.clients: tuple[str, ...] = (CLIENT,)
        self.service = Service()
        self._steps: list[Step] = []

    def history(self, theme: str) -> History:
        return History(theme, self.protocol, self.backends, self.clients, tuple(self._steps))

    def add(self, *steps: Step) -> None:
        self._steps += steps

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def choose_protocol(self) -> None:
        self.protocol = Protocol.UDP if self.chance(0.35) else Protocol.TCP

    def choose_backends(self, at_least: int, at_most: int) -> None:
        self.backends = BACKENDS[: self.rng.randint(at_least, at_most)]

    def create_service(self, **fields: Any) -> None:
        """Create a Service with these fields, and random others."""
        self.service = Service(
            type=self.rng.choice(TYPES),
            port=self.rng.choice(PORTS),
            has_named_target=self.chance(0.3),
            has_external_ip=self.chance(0.2),
        )
        self.update_service(**fields)

    def update_service(self, **fields: Any) -> None:
        self.service = replace(self.service, **fields)
        self.add(self.service)

    def any_client(self) -> str:
        return NODE if self.chance(0.3) else CLIENT

    def fronts(self, client: str) -> list[Front]:
        """Return where the Service is served to a client."""
        fronts = [Front.CLUSTER_IP]
        if self.service.type != "ClusterIP":
            fronts.append(Front.NODE_PORT)
        if self.service.type != "ClusterIP" and client == NODE:
            fronts.append(Front.LOOPBACK_NODE_PORT)
        if self.service.type == "LoadBalancer":
            fronts.append(Front.LOAD_BALANCER)
        if self.service.has_external_ip:
            fronts.append(Front.EXTERNAL_IP)
        return fronts

    def any_front(self, client: str) -> Front:
        return self.rng.choice(self.fronts(client))

    def sample(self, client: str | None = None) -> None:
        """Add a sample at any front; by default, of any client."""
        client = client or self.any_client()
        self.add(Sample(client, self.any_front(client)))

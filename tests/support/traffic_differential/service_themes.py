"""The themes about new connections: where a Service sends them, and how they fail."""

from .script import CLIENT, ENDPOINTS_MAX, PORTS, SECOND_CLIENT, TYPES, Script
from .steps import (
    SILENT,
    UNREACHABLE,
    Behave,
    Behavior,
    DeleteService,
    Endpoint,
    Front,
    Pin,
    Protocol,
    Reappear,
    Remove,
    Resolve,
    Roam,
    Sample,
    SetEndpoints,
    SetReady,
    SetSelected,
    ShowSource,
    Terminate,
    Vanish,
)

FAULTS: dict[Protocol, list[Behavior]] = {
    Protocol.TCP: [behavior for behavior in Behavior if behavior is not Behavior.ANSWERS],
    Protocol.UDP: [Behavior.REFUSES, Behavior.STALLS],
}
POLICIES = ("Cluster", "Local")
LONG_AFFINITY_S = 10_800
SHORT_AFFINITY_S = 1


def balancing(script: Script) -> None:
    """Ready pods fail in all ways, and recover."""
    script.choose_protocol()
    script.choose_backends(1, ENDPOINTS_MAX)
    script.create_service()
    if script.chance(0.5):
        script.sample()  # a proxy must not trust a pod because it has worked before
    broken = script.rng.sample(script.backends, min(3, len(script.backends)))
    repairs = []
    for pod in broken:
        repairs.append(_break(script, pod))
        script.sample()
    script.add(*repairs)
    script.sample()


def _break(script: Script, pod: str) -> Behave | Reappear:
    """Give a pod a fault; return the step that repairs it."""
    if script.chance(0.2):
        script.add(Vanish(pod))
        return Reappear(pod)
    script.add(Behave(pod, script.rng.choice(FAULTS[script.protocol])))
    return Behave(pod, Behavior.ANSWERS)


def readiness(script: Script) -> None:
    """Pods become unready, leave the Service, terminate and go."""
    script.choose_protocol()
    script.choose_backends(1, 3)
    script.create_service(publishes_unready=script.chance(0.2))
    lives = _Lives(script)
    for _ in range(script.rng.randint(3, 5)):
        lives.change_any()
        script.sample()


class _Lives:
    """Changes the backends in an order that pods allow."""

    def __init__(self, script: Script) -> None:
        self._script = script
        self._existing = [*script.backends]
        self._unready: set[str] = set()
        self._unselected: set[str] = set()
        self._terminating: set[str] = set()

    def change_any(self) -> None:
        if not self._existing:
            return
        script = self._script
        pod = script.rng.choice(self._existing)
        if pod in self._terminating:  # a kubelet no longer looks at its readiness gate
            self._existing.remove(pod)
            script.add(Remove(pod))
        elif script.chance(0.3):
            self._terminating.add(pod)
            script.add(Terminate(pod))
        elif script.chance(0.25):
            script.add(SetSelected(pod, is_selected=pod in self._unselected))
            self._unselected ^= {pod}
        else:
            script.add(SetReady(pod, is_ready=pod in self._unready))
            self._unready ^= {pod}


def types(script: Script) -> None:
    """The Service changes its type, port and policies, and is deleted."""
    script.choose_protocol()
    script.choose_backends(1, 2)
    script.create_service(external_policy=script.rng.choice(POLICIES))
    for _ in range(2):
        script.sample()
        client = script.rng.choice([CLIENT, CLIENT, script.backends[0]])
        script.add(ShowSource(client, script.any_front(client), script.backends[0]))
        script.update_service(
            type=script.rng.choice(TYPES),
            port=script.rng.choice(PORTS),
            has_external_ip=script.chance(0.4),
            external_policy=script.rng.choice(POLICIES),
        )
    script.sample(script.backends[0])  # hairpin
    ending = script.rng.choice(["missing port", "source ranges", "deletion"])
    if ending == "missing port":
        script.add(Sample(script.any_client(), Front.MISSING_PORT))
    elif ending == "source ranges":
        script.update_service(type="LoadBalancer", admits_clients=False)
        script.add(Sample(script.any_client(), Front.LOAD_BALANCER))
        script.add(Sample(script.any_client(), Front.NODE_PORT))
    else:
        script.add(DeleteService())
        script.sample()


def slices(script: Script) -> None:
    """A Service without a selector gets endpoints in all conditions, here and on another node."""
    script.choose_protocol()
    script.choose_backends(2, 3)
    script.create_service(
        has_selector=False,
        has_named_target=False,
        internal_policy=script.rng.choice(POLICIES),
        external_policy=script.rng.choice(POLICIES),
    )
    if script.chance(0.3):
        script.sample()
    for _ in range(3):
        targets = [pod for pod in script.backends if script.chance(0.8)]
        if script.chance(0.3):
            targets.append(script.rng.choice([SILENT, UNREACHABLE]))
        endpoints = [
            Endpoint(
                target,
                is_serving=script.chance(0.8),
                is_terminating=script.chance(0.3),
                is_local=script.chance(0.6),
            )
            for target in targets
        ]
        script.add(SetEndpoints(tuple(endpoints)))
        script.sample()


def names(script: Script) -> None:
    """A client finds a Service, which may be headless, by its name or through an ExternalName."""
    script.choose_protocol()
    script.choose_backends(1, 3)
    script.create_service(
        type="ClusterIP",
        is_headless=script.chance(0.7),
        has_named_target=False,
        has_external_ip=False,
        publishes_unready=script.chance(0.25),
    )
    if script.chance(0.3):
        script.add(Behave(script.backends[0], Behavior.REFUSES))
    lives = _Lives(script)
    fronts = [Front.NAME, Front.ALIAS]
    for _ in range(3):
        front = script.rng.choice(fronts)
        script.add(Resolve(front), Sample(CLIENT, front))
        lives.change_any()
    if script.chance(0.5):
        script.add(DeleteService())
    script.add(Resolve(script.rng.choice(fronts)))


def affinity(script: Script) -> None:
    """A client stays with its pod, even with a faulty one, while that pod is ready."""
    script.choose_protocol()
    script.choose_backends(3, 3)
    client = script.any_client()
    if script.chance(0.2):
        script.create_service(affinity_s=SHORT_AFFINITY_S)
        script.add(Roam(client, script.any_front(client), pause_s=SHORT_AFFINITY_S + 1))
        return
    script.create_service(affinity_s=LONG_AFFINITY_S)
    front = script.any_front(client)
    sample = Sample(client, front)
    script.add(Pin(client, front, script.backends), sample)
    if client == CLIENT:  # the node's source address depends on the front
        script.add(*(Sample(client, other) for other in script.fronts(client) if other != front))
    if script.chance(0.6):
        repair = _break(script, "a")
        script.add(sample, repair, sample)
    if script.chance(0.4):
        script.add(SetReady("c", False), sample, SetReady("c", True), sample)
    ending = script.rng.choice(["unready", "terminating", "second client", "no affinity"])
    if ending == "unready":
        script.add(SetReady("a", False), Pin(client, front, ("b", "c")), sample)
        script.add(SetReady("a", True), sample)
    elif ending == "terminating":
        script.add(Terminate("a"), Pin(client, front, ("b", "c")), sample)
    elif ending == "second client":
        script.clients += (SECOND_CLIENT,)
        script.add(Pin(SECOND_CLIENT, Front.CLUSTER_IP, script.backends))
        script.add(Sample(SECOND_CLIENT, Front.CLUSTER_IP))
    else:
        script.update_service(affinity_s=0)
        script.add(sample)

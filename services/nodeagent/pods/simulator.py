"""Makes the containers of the fake runtime behave as a test prescribes.

A pod's annotations, and the rules in a ConfigMap of its namespace, prescribe its behaviour (see
`core/simulated/behaviour.py`). The pod worker calls `Simulator.steer` before each decision.
"""

from dataclasses import replace
from ipaddress import ip_address, ip_network

from pybernetes.api.core_v1 import ConfigMap, Pod
from pybernetes.client.gate import Gate
from pybernetes.client.informer import Informer, Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component import yaml_text
from pybernetes.contracts.pod_rules import CONFIG_MAP, KEY
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import NotFound

from ..config import Config
from ..core.pods.admission import is_terminal
from ..core.pods.mirrors import is_mirror, is_static
from ..core.pods.observed import Observed
from ..core.pods.plan import Inputs
from ..core.simulated.behaviour import INVALID, Behaviour, Rule, behaviour_of
from ..core.simulated.fake import Outlook, apply_behaviour, default_lasts_s, rules_of
from ..core.simulated.lifecycle import exits
from ..core.simulated.observed import observed_of
from ..runtime.fake import FakeRuntime, Program
from ..runtime.protocol import ContainerRuntime
from .addresses import AddressPool

log = get_logger("simulator")


class Simulator:
    """The rules of all namespaces, applied to this node's fake pods."""

    def __init__(
        self,
        config: Config,
        runtime: ContainerRuntime,
        client: ObjectsClient,
        informers: Informers,
        pods: Informer[Pod],
        addresses: AddressPool,
    ) -> None:
        assert isinstance(runtime, FakeRuntime)
        self.pause_gate = Gate()
        """While it is closed, no container starts or exits."""
        self._config = config
        self._runtime = runtime
        self._client = client
        self._pods = pods
        self._addresses = addresses
        self._rules: dict[str, tuple[Rule, ...] | str] = {}
        """By namespace, its rules or the error in them."""
        self._config_maps = informers.of(ConfigMap, field_selector=f"metadata.name={CONFIG_MAP}")
        self._config_maps.add_handler(self._on_rules)
        pods.add_handler(self._restore_containers)

    async def steer(self, inputs: Inputs) -> tuple[Inputs, Outlook]:
        """Apply the pod's simulated behaviour, and end the containers that are due to exit.

        Returns the adjusted inputs, and the pod's outlook.
        """
        await self.pause_gate.wait_open()
        pod = inputs.pod
        uid = inputs.pod.metadata.uid
        # Only a live pod from the API server waits for the rules to be up to date.
        if not (is_static(pod) or is_terminal(pod) or pod.metadata.deletion_timestamp):
            await self._config_maps.synced.wait()
            if inputs.observed == Observed():  # the runtime has nothing of this pod yet
                await self._wait_for_current_rules(pod.metadata.namespace)
        behaviour = self._behaviour_of(pod)
        for run in inputs.observed.running():
            logs = behaviour.of(run.name, run.attempt).logs
            output = logs.rstrip("\n").encode() + b"\n" if logs else b""
            program = Program(output=output, stops_s=behaviour.stops_after_s)
            self._runtime.set_program(uid, run.name, program)
        for run, exits_at, code in exits(pod, inputs.observed, behaviour):
            if exits_at <= inputs.now:
                self._runtime.exit(uid, run.name, code)
                inputs = replace(inputs, observed=await self._runtime.inspect(uid))
        return apply_behaviour(inputs, behaviour)

    def _behaviour_of(self, pod: Pod) -> Behaviour:
        rules = self._rules.get(pod.metadata.namespace, ())
        if isinstance(rules, str):
            # The rules are invalid, so the containers cannot start, with the error as their
            # message.
            return Behaviour(fails=(INVALID, rules))
        return behaviour_of(pod, rules, default_lasts_s(pod))

    async def _wait_for_current_rules(self, namespace: str) -> None:
        """Wait until the informer has the namespace's current rules.

        Pods and ConfigMaps come through separate watches, so a pod can arrive before a rule that
        was written earlier.
        """
        cache = self._config_maps
        while True:
            revision = cache.revision
            cached = cache.get(namespace, CONFIG_MAP)
            try:
                stored = await self._client.get(ConfigMap, CONFIG_MAP, namespace)
            except NotFound:
                stored = None
            if _version(stored) == _version(cached):
                return
            # Wait until the informer has advanced, and then compare again.
            await self._client.progress.reach(cache, revision + 1)

    def _on_rules(self, old: ConfigMap | None, new: ConfigMap | None) -> None:
        changed = new or old
        assert changed is not None
        namespace = changed.metadata.namespace
        self._rules.pop(namespace, None)
        try:
            if new is not None:
                self._rules[namespace] = rules_in(new)
        except ValueError as error:
            self._rules[namespace] = f"ConfigMap {CONFIG_MAP}: {error}"
            log.warning("invalid rules for pods", namespace=namespace, why=str(error))
        for pod in self._pods.list(namespace):
            self._runtime.notify(pod.metadata.uid)

    def _restore_containers(self, _old: Pod | None, pod: Pod | None) -> None:
        """Recreate the containers of the previous agent process from their pod's status."""
        # Only the informer's first list can have pods of the previous process.
        if self._pods.synced.is_set() or pod is None or is_mirror(pod) or is_terminal(pod):
            return
        uid = pod.metadata.uid
        ip = pod.status.pod_ip
        # Restore only a pod whose IP still belongs to this node.
        if ip and pod.spec.host_network and ip == self._config.node_ip:
            self._runtime.restore(pod.metadata, observed_of(pod))
        elif ip and ip_address(ip) in ip_network(self._config.pod_cidr):
            self._runtime.restore(pod.metadata, observed_of(pod))
            self._addresses.restore(uid, ip)


def rules_in(config_map: ConfigMap) -> tuple[Rule, ...]:
    """Return the rules in a namespace's ConfigMap. Raises ValueError."""
    if unknown := {*config_map.data, *config_map.binary_data} - {KEY}:
        raise ValueError(f'unknown key "{min(unknown)}": the rules belong in "{KEY}"')
    return rules_of(yaml_text.parse(config_map.data.get(KEY, "")))


def _version(config_map: ConfigMap | None) -> str:
    return config_map.metadata.resource_version if config_map else ""

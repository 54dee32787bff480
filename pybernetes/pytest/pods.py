"""`pyb.pods`: decides when the pods of the fake runtime become ready, fail or exit.

The node agents read a list of rules from a ConfigMap in the pods' namespace. A rule selects
containers and says how they behave. These methods edit that list, whose newest rule is first.
For example, `{"selector": "app=web", "ready": "never"}` keeps the web pods unready.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import msgspec
import orjson

from pybernetes.api.core_v1 import ConfigMap, ContainerStatus, Node, Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.component import yaml_text
from pybernetes.contracts.pod_rules import CONFIG_MAP, KEY
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json
from pybernetes.rules import node_labels
from pybernetes.services.nodeagent.core.simulated.fake import rules_of

from . import waiting
from .forms import Selector, selector_of, with_usage
from .namespace import WAIT_S, Namespace

ATTEMPTS_MAX = 20
"""How often a change of the rules is tried while others change them too."""
_SELECTOR_FIELDS = ("selector", "name", "uid", "container", "restarts")
"""The fields of a rule that select containers. The others describe their behaviour."""


@with_usage
class AsyncPods:
    """The methods of `Pods` as coroutines: `await pyb.aio.pods.set(…)`."""

    def __init__(self, namespace: Namespace[Any]) -> None:
        self._namespace = namespace

    async def set(self, selector: Selector = "", **fields: str | int) -> None:
        """Set fields of a rule, like `Pods.set`."""
        __tracebackhide__ = True
        await self._namespace.cluster.arun(_set_rule(self._namespace, selector, fields))

    async def exit(self, pod: str, code: int = 0, *, container: str = "") -> None:
        """Make a pod's containers exit once, like `Pods.exit`."""
        __tracebackhide__ = True
        await self._namespace.cluster.arun(_exit_containers(self._namespace, pod, code, container))

    async def reset(self) -> None:
        """Remove all rules, like `Pods.reset`."""
        __tracebackhide__ = True
        await self._namespace.cluster.arun(_change_rules(self._namespace, lambda _rules: []))


@with_usage
class Pods:
    """Controls a namespace's pods. Its methods raise ValueError unless the runtime is `"fake"`."""

    def __init__(self, namespace: Namespace[Any]) -> None:
        self._namespace = namespace

    def set(self, selector: Selector = "", **fields: str | int) -> None:
        """Set the behaviour of the present and future pods that match a label selector.

        `name`, `container` and `restarts` narrow the rule. The other fields are `starts`, `ready`,
        `lasts`, `exits`, `stops`, `fails` and `logs`, as for simulated pods. Calls for the same
        pods and container are merged into one rule; otherwise the newest matching rule applies.
        """
        __tracebackhide__ = True
        self._namespace.cluster.run(_set_rule(self._namespace, selector, fields))

    def exit(self, pod: str, code: int = 0, *, container: str = "") -> None:
        """Make a pod's running regular containers, or one `container` of any kind, exit once.

        Returns when the pod's status shows it. The pod's restart policy then applies.
        """
        __tracebackhide__ = True
        self._namespace.cluster.run(_exit_containers(self._namespace, pod, code, container))

    def reset(self) -> None:
        """Remove all rules, so that the pods follow their annotations or the defaults."""
        __tracebackhide__ = True
        self._namespace.cluster.run(_change_rules(self._namespace, lambda _rules: []))


async def _set_rule(namespace: Namespace[Any], selector: Selector, fields: Json) -> None:
    selector = selector_of(selector)
    rule = {"selector": selector, **fields} if selector else dict(fields)
    try:
        rules_of([rule])  # only validates the rule
    except ValueError as error:
        # The error's field path starts with the index in the list, which the user did not write.
        problem = str(error).removeprefix("[0]").lstrip(".: ")
        raise ValueError(f"pods.set: {problem}") from None
    if rule.keys() <= {*_SELECTOR_FIELDS}:
        raise ValueError('pods.set: needs a field to set, such as ready="never"')

    def with_rule(rules: list[Json]) -> list[Json]:
        same_selection = (other for other in rules if _selection_of(other) == _selection_of(rule))
        earlier = next(same_selection, {})
        return [earlier | rule, *(other for other in rules if other is not earlier)]

    await _change_rules(namespace, with_rule)


async def _exit_containers(namespace: Namespace[Any], name: str, code: int, container: str) -> None:
    """Make containers exit: add a rule for each, wait for the exits, and remove the rules.

    A rule names the container's restart count, so it does not apply after a restart.
    """
    client = (await namespace.cluster.access()).client
    await _require_fake(client)
    name = await namespace.pod_name(name)
    pod = await client.get(Pod, name, namespace.name)
    named = [status for status in _statuses(pod) if status.name == container]
    candidates = named if container else pod.status.container_statuses
    restarts_of_running = {
        status.name: status.restart_count for status in candidates if status.state.running
    }
    if not restarts_of_running:
        raise ValueError(f"pods.exit: pod {name} has no running container {container}".rstrip())
    uid = pod.metadata.uid
    ending = {"lasts": "0s", "exits": code}
    added = [
        {"uid": uid, "container": container_name, "restarts": restarts, **ending}
        for container_name, restarts in restarts_of_running.items()
    ]

    def has_exited(obj: Json | None) -> bool:
        if obj is None or obj["metadata"]["uid"] != uid:
            return True
        return not any(
            status.state.running and restarts_of_running.get(status.name) == status.restart_count
            for status in _statuses(msgspec.convert(obj, Pod))
        )

    await _change_rules(namespace, lambda rules: [*added, *rules])
    try:
        await waiting.wait(client, Pod.resource, name, namespace.name, has_exited, "exited", WAIT_S)
    finally:
        await _change_rules(namespace, lambda rules: [rule for rule in rules if rule not in added])


async def _change_rules(
    namespace: Namespace[Any], change: Callable[[list[Json]], list[Json]]
) -> None:
    """Replace the namespace's rules with `change(rules)`. Without any, delete the ConfigMap."""
    client = (await namespace.cluster.access()).client
    await _require_fake(client)
    for _ in range(ATTEMPTS_MAX):
        with suppress(errors.Conflict, errors.AlreadyExists):  # another call was faster
            return await _try_change_rules(client, namespace.name, change)
    raise AssertionError(f"ConfigMap {CONFIG_MAP} keeps changing")


async def _try_change_rules(
    client: ObjectsClient, namespace: str, change: Callable[[list[Json]], list[Json]]
) -> None:
    try:
        stored = await client.get(ConfigMap, CONFIG_MAP, namespace)
    except errors.NotFound:
        stored = ConfigMap()
    version = stored.metadata.resource_version  # empty if the ConfigMap does not exist
    before = yaml_text.parse(stored.data.get(KEY, "")) or []
    rules = change(before)
    rules_of(rules)  # raises ValueError for an invalid rule
    metadata = {"name": CONFIG_MAP, "resourceVersion": version}
    tree = {"metadata": metadata, "data": {KEY: orjson.dumps(rules).decode()}}
    if rules and version:
        await client.update(ConfigMap, tree, namespace)
    elif rules:
        await client.create(ConfigMap, tree, namespace)
    elif version:
        await client.delete(ConfigMap, CONFIG_MAP, namespace, resource_version=version)


async def _require_fake(client: ObjectsClient) -> None:
    nodes = (await client.list(Node)).items
    if any(node_labels.SIMULATED in node.metadata.labels for node in nodes):
        raise ValueError("pyb.pods: simulated nodes follow only simulated_config and annotations")
    runtimes = {node.status.node_info.container_runtime_version.split(":")[0] for node in nodes}
    if runtimes != {"fake"}:
        state = f"runs its pods with {' and '.join(sorted(runtimes))}" if nodes else "has no nodes"
        raise ValueError(
            f'pyb.pods: needs @pytest.mark.pybernetes(runtime="fake"); this cluster {state}'
        )


def _selection_of(rule: Json) -> list[object]:
    """Return what a rule selects, for a comparison; an empty field equals a missing one."""
    return [None if rule.get(key) == "" else rule.get(key) for key in _SELECTOR_FIELDS]


def _statuses(pod: Pod) -> tuple[ContainerStatus, ...]:
    status = pod.status
    return (
        *status.init_container_statuses,
        *status.container_statuses,
        *status.ephemeral_container_statuses,
    )

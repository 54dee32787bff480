"""The part of the device taint eviction controller that follows DeviceTaintRules.

A rule selects DRA devices by driver, pool and device name, each of which is optional. So exactly
2 * 2 * 2 = 8 selectors match a given device. A selector's index key is a string such as
"('gpu.example.com', None, None)". A rule is indexed under its own key, and a ResourceClaim under
all eight keys of each of its devices, so that either can be looked up from the other.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from itertools import product

from pybernetes.api.core_v1 import Pod
from pybernetes.api.resource_v1 import DeviceTaint, DeviceTaintRule, ResourceClaim, ResourceSlice
from pybernetes.client.kinds import Key
from pybernetes.rules import device_taints
from pybernetes.rules.device_taints import DeviceId

from ...core.devices import taint_rules
from ...core.devices.eviction import consumers_of, devices_of, is_marked
from ..parts import ControllerContext


class TaintRules:
    """Finds the rules of a device, and maintains the rules' status."""

    def __init__(self, context: ControllerContext, enqueue_pod: Callable[[Key], None]) -> None:
        """`enqueue_pod` makes the eviction controller examine a pod again."""
        caches = context.caches
        self.rule_cache = caches.of(DeviceTaintRule)
        self._pods = caches.pods
        self._claims = caches.of(ResourceClaim)
        self._slices = caches.of(ResourceSlice)
        self._clock = context.clock
        self._enqueue_pod = enqueue_pod
        self._evicted_counts: Counter[str] = Counter()
        """The number of evicted pods, by the rule's uid."""
        self.rule_cache.add_index("selector", lambda rule: (_selector_key(rule),))
        self._claims.add_index(
            "selector",
            lambda claim: (
                key for device in devices_of(claim) for key in _matching_selector_keys(device)
            ),
        )
        self.controller = context.controller(
            "device-taint-rule",
            observe=self._observe,
            reconcile=taint_rules.reconcile,
            keys=lambda: (rule.metadata.name for rule in self.rule_cache.list()),
            needs=(self.rule_cache, self._pods, self._claims, self._slices),
            size=lambda observed: len(observed.users),
        )
        self.rule_cache.add_handler(self._rule_changed)
        self._claims.add_handler(self._enqueue_rules_of)
        self._pods.add_handler(self._pod_changed)

    def taints_of(self, device: DeviceId) -> Iterator[DeviceTaint]:
        """Yield the NoExecute taints that rules add to a device."""
        return (rule.spec.taint for rule in self._no_execute_rules(device))

    def _no_execute_rules(self, device: DeviceId) -> Iterator[DeviceTaintRule]:
        rules = (
            rule
            for key in _matching_selector_keys(device)
            for rule in self.rule_cache.by_index("selector", key)
        )
        return (rule for rule in rules if rule.spec.taint.effect == "NoExecute")

    async def _observe(self, name: str) -> taint_rules.Observed | None:
        """Gather the inputs for a rule's status; None if the rule is gone or no update is due."""
        rule = self.rule_cache.get("", name)
        now = self._clock.now()
        if rule is None:
            return None
        due = taint_rules.update_at(rule, now)
        if due is None:
            return None
        if due > now:
            self.controller.queue.recheck_after(name, (due - now).total_seconds())
            return None
        claims = self._claims.by_index("selector", _selector_key(rule))
        users = [(pod, claim) for claim in claims for pod in self._pods_of(claim)]
        # The status of a dry run says how many devices the rule selects.
        is_dry_run = rule.spec.taint.effect == "None"
        published = self._count_selected_devices(rule) if is_dry_run else 0
        evicted = self._evicted_counts[rule.metadata.uid]
        return taint_rules.Observed(rule, claims, users, published, evicted, now)

    def _pods_of(self, claim: ResourceClaim) -> Iterator[Pod]:
        for consumer in claim.status.reserved_for:
            pod = self._pods.get(claim.metadata.namespace, consumer.name)
            if pod is not None and pod.metadata.uid == consumer.uid:
                yield pod

    def _count_selected_devices(self, rule: DeviceTaintRule) -> int:
        """Count the selected devices in the newest generation of each pool.

        Kubernetes: `countTaintedDevices`.
        """
        specs = [resource_slice.spec for resource_slice in self._slices.list()]
        specs.sort(key=lambda spec: spec.pool.generation)
        # The specs are sorted, so each pool's highest generation overwrites the others.
        newest_generations = {(spec.driver, spec.pool.name): spec.pool.generation for spec in specs}
        return sum(
            device_taints.selects(rule, (spec.driver, spec.pool.name, device.name))
            for spec in specs
            if spec.pool.generation == newest_generations[spec.driver, spec.pool.name]
            for device in spec.devices
        )

    def _enqueue_rules_of(self, *claims: ResourceClaim | None) -> None:
        for device in {device for claim in claims for device in devices_of(claim)}:
            for rule in self._no_execute_rules(device):
                self.controller.queue.add(rule.metadata.name)

    def _pod_changed(self, old: Pod | None, new: Pod | None) -> None:
        """Enqueue the rules that affect a pod, and count its eviction.

        An eviction is counted only once the pod cache shows the deletion. Otherwise the rule's
        status could count one pod both as evicted and as still to be evicted.
        """
        pod = old or new
        assert pod is not None
        # The eviction controller adds the "consumer" index, whose keys are pod uids.
        claims = self._claims.by_index("consumer", pod.metadata.uid)
        self._enqueue_rules_of(*claims)
        is_deleted = new is None or new.metadata.deletion_timestamp is not None
        if claims and is_deleted and is_marked(new or pod):  # marked for eviction by a taint
            self._evicted_counts.update(self._uids_of_rules_evicting(pod, claims))

    def _uids_of_rules_evicting(self, pod: Pod, claims: list[ResourceClaim]) -> set[str]:
        uids = set()
        for claim in claims:
            for device in devices_of(claim):
                for rule in self._no_execute_rules(device):
                    if taint_rules.evicts(rule, pod, claim, self._clock.now()):
                        uids.add(rule.metadata.uid)
        return uids

    def _rule_changed(self, old: DeviceTaintRule | None, new: DeviceTaintRule | None) -> None:
        """Enqueue the rule and, if its spec changed, the pods that use its devices.

        Kubernetes: `handleRuleChange`.
        """
        if new is not None:
            self.controller.queue.add(new.metadata.name)
        elif old is not None:
            del self._evicted_counts[old.metadata.uid]
        if old is None or new is None or old.spec != new.spec:
            for rule in filter(None, (old, new)):
                for claim in self._claims.by_index("selector", _selector_key(rule)):
                    for key in consumers_of(claim):
                        self._enqueue_pod(key)


def _selector_key(rule: DeviceTaintRule) -> str:
    """Return a rule's key in the "selector" indexes; "" matches no device."""
    selector = rule.spec.device_selector
    return "" if selector is None else repr((selector.driver, selector.pool, selector.device))


def _matching_selector_keys(device: DeviceId) -> Iterator[str]:
    """Yield the keys of all selectors that match a device."""
    driver, pool, name = device
    return map(repr, product((driver, None), (pool, None), (name, None)))

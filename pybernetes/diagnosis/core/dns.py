"""Finds NetworkPolicies whose egress rules keep pods from reaching cluster DNS."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from pybernetes.api.core_v1 import Namespace, Pod, Service
from pybernetes.api.networking_v1 import NetworkPolicy
from pybernetes.machinery import well_known
from pybernetes.services.proxy.core.policy import model, verdicts
from pybernetes.services.proxy.core.policy.model import EGRESS, Endpoint, Policy
from pybernetes.services.proxy.core.table import UDP

from . import network_policies, steps
from .findings import WARNING, Ref
from .inquiry import APPLY_GRACE, Cause, Inquiry, abbreviate, created

NAMESPACE = "kube-system"
SERVICE = "kube-dns"
PORT = 53
ADVICE: Final = (
    f"Allow egress to port {PORT}, UDP and TCP, of pods labelled k8s-app={SERVICE} in {NAMESPACE}"
)
_UNKNOWN_ADDRESS: Final = "0.0.0.2"


def uses_cluster_dns(pod: Pod) -> bool:
    """Return whether a pod sends its queries to cluster DNS through the pod network."""
    return not pod.spec.host_network and pod.spec.dns_policy not in ("Default", "None")


def blocking(
    policies: Sequence[Policy], client: Endpoint, address: str, labels: Mapping[str, str] | None
) -> Sequence[Policy]:
    """Return the policies that isolate a pod, if none of them allows DNS queries.

    `address` is that of cluster DNS, and `labels` are its namespace's. A rule that depends on one
    that is not known counts as allowing.
    """

    def opened(policy: Policy) -> Policy:
        rules = (
            replace(each, is_any_peer=True)
            if (each.networks and not address)
            or (labels is None and network_policies.needs_namespace_labels(each))
            else each
            for each in policy.rules[EGRESS]
        )
        return replace(policy, rules={EGRESS: tuple(rules)})

    isolating = [x for x in policies if EGRESS in x.rules and verdicts.selects(x, client)]
    known_labels = labels or {well_known.NAMESPACE_NAME: NAMESPACE}
    server = model.cluster_dns(address or _UNKNOWN_ADDRESS).endpoint(known_labels)
    query = verdicts.Connection(client, server, UDP, PORT)
    return () if verdicts.egress(lambda _: map(opened, isolating), query).is_allowed else isolating


def of_pod(inquiry: Inquiry, pod: Pod) -> Iterator[Cause]:
    """Yield the policy that blocks a pod's DNS queries.

    A pod that may connect to nothing needs no names, so it is reported only when asked about.
    """
    namespace = pod.metadata.namespace
    if not (policies := network_policies.of_namespace(inquiry, namespace)):
        return
    if not uses_cluster_dns(pod) or (member := model.member(pod)) is None:
        return
    snapshot = inquiry.snapshot

    def evaluate() -> Sequence[Policy]:
        service = snapshot.get(Service, NAMESPACE, SERVICE)
        system = snapshot.get(Namespace, "", NAMESPACE)
        client = member.endpoint(network_policies.labels_of(inquiry, namespace))
        address = service.spec.cluster_ip if service and "." in service.spec.cluster_ip else ""
        return blocking(policies, client, address, system.metadata.labels if system else None)

    isolating = inquiry.once((SERVICE, namespace, *pod.metadata.labels.items()), evaluate)
    if not isolating or any(each.error for each in isolating):
        return
    if not (inquiry.is_explaining or any(each.rules[EGRESS] for each in isolating)):
        return
    policy = min(isolating, key=lambda each: (not each.rules[EGRESS], each.name))
    root = Ref.to(NetworkPolicy.resource, namespace, policy.name.partition("/")[2])
    names = abbreviate(each.name.partition("/")[2] for each in isolating)
    evidence = [f"Egress is isolated by {names}, and no rule allows port {PORT} of cluster DNS."]
    summary = f"{root.title} blocks DNS, so its pods cannot resolve names."
    step = steps.kubectl(ADVICE, "edit", root)
    due = created(snapshot.find(root)) + APPLY_GRACE
    yield Cause(
        "NetworkPolicyBlocksDNS", summary, (Ref.of(pod), root), evidence, step, WARNING, due
    )


def of_policy(inquiry: Inquiry, policy: NetworkPolicy) -> Iterator[Cause]:
    """Yield a cause for each pod whose DNS queries a policy blocks."""
    ref = Ref.of(policy)
    if not (policy.spec.egress or "Egress" in policy.spec.policy_types):
        return

    def by_policy() -> dict[Ref, list[Cause]]:
        causes: dict[Ref, list[Cause]] = {}
        for pod in inquiry.snapshot.list(Pod, ref.namespace):
            for each in of_pod(inquiry, pod) if pod.metadata.deletion_timestamp is None else ():
                causes.setdefault(each.chain[-1], []).append(each)
        return causes

    for cause in inquiry.once((EGRESS, ref.namespace), by_policy).get(ref, ()):
        yield cause._replace(chain=(ref,)) if inquiry.is_explaining else cause

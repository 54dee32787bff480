"""The rules of `pybernetes why` for NetworkPolicies that keep pods from reaching cluster DNS.

Policies are evaluated with the same code that enforces them in the proxy.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from pybernetes.api.core_v1 import Namespace, Pod, Service
from pybernetes.api.networking_v1 import NetworkPolicy
from pybernetes.machinery import well_known
from pybernetes.services.proxy.core.policy import model, verdicts
from pybernetes.services.proxy.core.policy.model import EGRESS, Endpoint, Policy
from pybernetes.services.proxy.core.table import UDP

from . import network_policies, steps
from .findings import WARNING, Ref
from .inquiry import APPLY_GRACE, Cause, Inquiry, abbreviate, creation_time

NAMESPACE = "kube-system"
SERVICE = "kube-dns"
PORT = 53
ADVICE: Final = (
    f"Allow egress to port {PORT}, UDP and TCP, of pods labelled k8s-app={SERVICE} in {NAMESPACE}"
)
_UNKNOWN_ADDRESS: Final = "0.0.0.2"
"""Stands in for the address of cluster DNS if its Service could not be read."""


def uses_cluster_dns(pod: Pod) -> bool:
    """Return whether a pod sends its queries to cluster DNS through the pod network."""
    return not pod.spec.host_network and pod.spec.dns_policy not in ("Default", "None")


def blocking_policies(
    policies: Sequence[Policy],
    client: Endpoint,
    address: str,
    namespace_labels: Mapping[str, str] | None,
) -> Sequence[Policy]:
    """Return the policies that isolate a pod's egress; none if the pod may send DNS queries.

    `address` and `namespace_labels` are those of cluster DNS, or "" and None if they are unknown.
    A rule that depends on an unknown value counts as matching, to avoid a false alarm.
    """

    def depends_on_unknown(rule: model.Rule) -> bool:
        if rule.networks and not address:
            return True
        return namespace_labels is None and network_policies.needs_namespace_labels(rule)

    isolating = [
        policy for policy in policies if EGRESS in policy.rules and verdicts.selects(policy, client)
    ]
    relaxed = [network_policies.relax(policy, EGRESS, depends_on_unknown) for policy in isolating]
    known_labels = namespace_labels or {well_known.NAMESPACE_NAME: NAMESPACE}
    server = model.cluster_dns(address or _UNKNOWN_ADDRESS).endpoint(known_labels)
    query = verdicts.Connection(client, server, UDP, PORT)
    # The first argument looks up the policies that select the client.
    verdict = verdicts.egress(lambda _: relaxed, query)
    return () if verdict.is_allowed else isolating


def check_pod(inquiry: Inquiry, pod: Pod) -> Iterator[Cause]:
    """Yield the policy that blocks a pod's DNS queries.

    A pod that may connect to nothing needs no names, so it is reported only when asked about.
    """
    namespace = pod.metadata.namespace
    if not (policies := network_policies.enforced_policies(inquiry, namespace)):
        return
    if not uses_cluster_dns(pod):
        return
    if (member := model.member(pod)) is None:  # the pod has no IPv4 address of its own
        return
    snapshot = inquiry.snapshot

    def evaluate() -> Sequence[Policy]:
        service = snapshot.get(Service, NAMESPACE, SERVICE)
        dns_namespace = snapshot.get(Namespace, "", NAMESPACE)
        client = member.endpoint(network_policies.namespace_labels(inquiry, namespace))
        cluster_ip = service.spec.cluster_ip if service else ""
        is_ipv4 = "." in cluster_ip
        address = cluster_ip if is_ipv4 else ""
        labels = dns_namespace.metadata.labels if dns_namespace else None
        return blocking_policies(policies, client, address, labels)

    # Pods with the same namespace and labels share the result.
    cache_key = ("DNS blockers", namespace, *pod.metadata.labels.items())
    isolating = inquiry.cached(cache_key, evaluate)
    # A policy with an `error` has had its rules dropped, so adding one for DNS would not help.
    if not isolating or any(policy.error for policy in isolating):
        return
    allows_some_egress = any(policy.rules[EGRESS] for policy in isolating)
    if not (inquiry.wants_details or allows_some_egress):
        return
    # A policy that has rules is more likely the one to correct than a default deny.
    culprit = min(isolating, key=lambda policy: (not policy.rules[EGRESS], policy.name))
    root = Ref.to(NetworkPolicy.resource, namespace, network_policies.object_name(culprit))
    names = abbreviate(map(network_policies.object_name, isolating))
    evidence = [f"Egress is isolated by {names}, and no rule allows port {PORT} of cluster DNS."]
    summary = f"{root.title} blocks DNS, so its pods cannot resolve names."
    next_steps = steps.kubectl(ADVICE, "edit", root)
    # A policy that allows DNS may follow in the manifests that are being applied.
    report_after = creation_time(snapshot.find(root)) + APPLY_GRACE
    yield Cause(
        reason="NetworkPolicyBlocksDNS",
        summary=summary,
        chain=(Ref.of(pod), root),
        evidence=evidence,
        next_steps=next_steps,
        severity=WARNING,
        report_after=report_after,
    )


def check_policy(inquiry: Inquiry, policy: NetworkPolicy) -> Iterator[Cause]:
    """Yield a cause for each pod whose DNS queries a policy blocks."""
    ref = Ref.of(policy)
    if not (policy.spec.egress or "Egress" in policy.spec.policy_types):
        return

    def by_policy() -> dict[Ref, list[Cause]]:
        causes: dict[Ref, list[Cause]] = {}
        for pod in inquiry.snapshot.list(Pod, ref.namespace):
            if pod.metadata.deletion_timestamp is None:
                for cause in check_pod(inquiry, pod):
                    causes.setdefault(cause.root, []).append(cause)
        return causes

    # The pods of a namespace are examined once, for all of its policies.
    for cause in inquiry.cached(("DNS causes", ref.namespace), by_policy).get(ref, ()):
        # If the user asked about the policy, the chain starts there instead of at a pod.
        yield cause._replace(chain=(ref,)) if inquiry.wants_details else cause

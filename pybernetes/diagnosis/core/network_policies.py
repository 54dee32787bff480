"""The rules of `pybernetes why` for NetworkPolicies that cut off a Service.

A policy that allows only some clients is deliberate. A fault is a policy that blocks all clients,
or one that blocks the gateway (our built-in Ingress controller) from the backend of an Ingress.

Policies are evaluated with the same code that enforces them in the proxy, always for a connection
from the gateway. To find out whether any client could connect, their rules are first relaxed to
match every peer, so that only their ports decide.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from pybernetes.api.core_v1 import Namespace, Node, Pod, Service, ServicePort
from pybernetes.api.networking_v1 import NetworkPolicy
from pybernetes.contracts import policy_table
from pybernetes.machinery import well_known
from pybernetes.services.proxy.core.policy import model, quota, verdicts
from pybernetes.services.proxy.core.policy.model import GATEWAY, INGRESS, Policy, Rule
from pybernetes.services.proxy.core.table import TCP

from . import steps
from .findings import WARNING, Ref
from .inquiry import APPLY_GRACE, Cause, Inquiry, abbreviate, creation_time


def enforced_policies(inquiry: Inquiry, namespace: str) -> Sequence[Policy]:
    """Return a namespace's policies as they are enforced; none if they have not been read."""
    objects = inquiry.snapshot.list(NetworkPolicy, namespace)
    if not (objects and inquiry.snapshot.has_read(NetworkPolicy, namespace)):
        return ()

    def parse() -> list[Policy]:
        specs = {(namespace, policy.metadata.name): policy.spec for policy in objects}
        return list(quota.parse_namespace(specs))  # sets `error` on a policy that is too large

    return inquiry.cached(("enforced policies", namespace), parse)


def object_name(policy: Policy) -> str:
    """Return the name of a parsed policy without its namespace."""
    _, _, name = policy.name.partition("/")
    return name


def needs_namespace_labels(rule: Rule) -> bool:
    """Return whether a rule selects namespaces by more than their name."""
    # In a parsed selector, the key "namespace:" (`model.NAMESPACE`) stands for the namespace's
    # name, and "namespace:team" for its label `team`.
    keys = (requirement.key for selector in rule.selectors for requirement in selector.requirements)
    known_keys = (model.NAMESPACE, model.NAMESPACE + well_known.NAMESPACE_NAME)
    return any(key.startswith(model.NAMESPACE) and key not in known_keys for key in keys)


def check_size(inquiry: Inquiry, policy: NetworkPolicy) -> Iterator[Cause]:
    """Yield a cause if the proxy has dropped a policy's rules, because there are too many."""
    ref = Ref.of(policy)

    def errors() -> dict[str, str]:
        return {parsed.name: parsed.error for parsed in enforced_policies(inquiry, ref.namespace)}

    error_by_name = inquiry.cached(("policy errors", ref.namespace), errors)
    if error := error_by_name.get(f"{ref.namespace}/{ref.name}"):
        next_steps = steps.kubectl("Use fewer peers and ports", "edit", ref)
        yield Cause(
            reason="PolicyTooLarge",
            summary=f"{ref.title} is too large.",
            chain=(ref,),
            evidence=[error],
            next_steps=next_steps,
        )


def check_service(inquiry: Inquiry, service: Service) -> Iterator[Cause]:
    """Yield the policy that blocks all clients on all ports of a Service."""
    if cause := _find_denial(inquiry, service, service.spec.ports, should_relax=lambda _: True):
        policy = cause.root
        # If the policy blocks traffic because its rules were dropped, report its size instead.
        if causes := [*check_size(inquiry, inquiry.snapshot.find(policy))]:
            yield causes[0].affecting(Ref.of(service))
            return
        summary = f"{policy.title} blocks all traffic to {Ref.of(service).title}."
        next_steps = steps.kubectl(
            "Add an ingress rule for the clients and the target port", "edit", policy
        )
        yield cause._replace(summary=summary, next_steps=next_steps)


def check_ingress_backend(inquiry: Inquiry, service: Service, port: ServicePort) -> Iterator[Cause]:
    """Yield the policy that admits neither the built-in gateway nor clients from outside."""
    has_gateway_namespace = inquiry.snapshot.get(Namespace, "", GATEWAY.namespace) is not None

    def should_relax(rule: Rule) -> bool:
        """Return whether a rule may admit clients that cannot be checked here.

        Its ipBlock may match outside clients, or it needs namespace labels that were not read.
        """
        return bool(rule.networks) or (needs_namespace_labels(rule) and not has_gateway_namespace)

    cause = _find_denial(inquiry, service, ports=[port], should_relax=should_relax)
    # A policy that blocks all clients is reported by `check_service` instead.
    if cause and not any(check_service(inquiry, service)):
        policy = cause.root
        summary = f"{policy.title} blocks the Ingress controller from {Ref.of(service).title}."
        peer = f"pods labelled k8s-app={GATEWAY.labels['k8s-app']} in {GATEWAY.namespace}"
        next_steps = steps.kubectl(f"Allow ingress from {peer}", "edit", policy)
        yield cause._replace(summary=summary, next_steps=next_steps)


def _find_denial(
    inquiry: Inquiry,
    service: Service,
    ports: Sequence[ServicePort],
    should_relax: Callable[[Rule], bool],
) -> Cause | None:
    """Return a cause if the gateway can reach none of a Service's pods on any of these ports.

    The rules for which `should_relax` is true count as matching every peer. The cause's root is the
    policy to correct; the caller fills in the summary and the steps.
    """
    snapshot = inquiry.snapshot
    namespace = service.metadata.namespace
    policies = enforced_policies(inquiry, namespace)
    if not (ports and policies):
        return None
    isolating: dict[str, Policy] = {}  # the policies that select the pods for ingress, by name
    last_checked: Pod | None = None
    for pod in snapshot.pods_behind(service):
        if pod.spec.host_network:
            return None  # policies do not apply to it, so it is reachable
        if last_checked is not None and pod.metadata.labels == last_checked.metadata.labels:
            continue  # with the same labels, the same policies select it
        if (member := model.member(pod)) is None:
            continue  # it has finished, or has no IPv4 address
        last_checked = pod
        server = member.endpoint(namespace_labels(inquiry, namespace))
        selecting = [
            policy
            for policy in policies
            if INGRESS in policy.rules and verdicts.selects(policy, server)
        ]
        relaxed = [relax(policy, INGRESS, should_relax) for policy in selecting]
        if any(_can_gateway_connect(inquiry, relaxed, server, port) for port in ports):
            return None
        isolating |= {object_name(policy): policy for policy in selecting}
    if last_checked is None:
        return None
    return _denial_cause(inquiry, service, ports, isolating, last_checked)


def relax(policy: Policy, direction: str, should_relax: Callable[[Rule], bool]) -> Policy:
    """Return one direction of a policy, with the chosen rules changed to match every peer."""
    rules = (
        replace(rule, is_any_peer=True) if should_relax(rule) else rule
        for rule in policy.rules[direction]
    )
    return replace(policy, rules={direction: tuple(rules)})


def _can_gateway_connect(
    inquiry: Inquiry, policies: list[Policy], server: model.Endpoint, port: ServicePort
) -> bool:
    target = port.target_port or port.port
    protocol = port.protocol or TCP
    port_numbers = (
        named.number for named in server.ports if (named.name, named.protocol) == (target, protocol)
    )
    number = target if isinstance(target, int) else next(port_numbers, 0)
    if not number:
        return True  # the real fault is the port name
    gateway = GATEWAY.endpoint(namespace_labels(inquiry, GATEWAY.namespace))
    connection = verdicts.Connection(gateway, server, protocol, number)
    # The callback returns the policies that select the server, which the caller has found already.
    return verdicts.ingress(lambda _: policies, connection).is_allowed


def namespace_labels(inquiry: Inquiry, namespace: str) -> dict[str, str]:
    """Return a namespace's labels; only its name if it has not been read."""
    namespace_object = inquiry.snapshot.get(Namespace, "", namespace)
    if namespace_object is None:
        return {well_known.NAMESPACE_NAME: namespace}
    return namespace_object.metadata.labels


def _denial_cause(
    inquiry: Inquiry,
    service: Service,
    ports: Sequence[ServicePort],
    isolating: dict[str, Policy],
    pod: Pod,
) -> Cause:
    """Return the cause for a blocked Service; a mere warning if `pod`'s node enforces nothing."""
    # A policy that has rules is more likely the one to correct than a default deny.
    names_with_rules = [name for name, policy in isolating.items() if policy.rules[INGRESS]]
    name = min(names_with_rules or isolating)
    root = Ref.to(NetworkPolicy.resource, service.metadata.namespace, name)
    targets = abbreviate(str(port.target_port or port.port) for port in ports)
    evidence = [
        f"The pods are isolated by {abbreviate(isolating)}; their target port is {targets}."
    ]
    evidence += (f"{policy.name}: {policy.error}" for policy in isolating.values() if policy.error)
    report_after = (
        max(creation_time(service), creation_time(inquiry.snapshot.find(root))) + APPLY_GRACE
    )
    cause = Cause(
        reason="NetworkPolicyDenies",
        summary="",
        chain=(Ref.of(service), root),
        evidence=evidence,
        report_after=report_after,
    )
    node = inquiry.snapshot.get(Node, "", pod.spec.node_name)
    if node is None:
        return cause
    enforcement = node.metadata.annotations.get(policy_table.ANNOTATION, "it lacks support")
    if enforcement != policy_table.ENFORCED:
        evidence.append(
            f"Node {node.metadata.name} does not enforce NetworkPolicies: {enforcement}"
        )
        cause = cause._replace(severity=WARNING)
    return cause

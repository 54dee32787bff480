"""Finds NetworkPolicies that block all clients of a Service, or the Ingress controller.

Policies are evaluated with the proxy's own core. A policy that allows only some clients is
deliberate, not a fault.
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
from .inquiry import APPLY_GRACE, Cause, Inquiry, abbreviate, created


def of_namespace(inquiry: Inquiry, namespace: str) -> Sequence[Policy]:
    """Return a namespace's policies as they are enforced; none if they have not been read."""
    objects = inquiry.snapshot.list(NetworkPolicy, namespace)
    if not (objects and inquiry.snapshot.has_read(NetworkPolicy, namespace)):
        return ()
    specs = (((namespace, each.metadata.name), each.spec) for each in objects)
    return inquiry.once((NetworkPolicy, namespace), lambda: [*quota.parse_namespace(dict(specs))])


def needs_namespace_labels(rule: Rule) -> bool:
    """Return whether a rule selects namespaces by more than their name."""
    keys = (each.key for selector in rule.selectors for each in selector.requirements)
    known_keys = (model.NAMESPACE, model.NAMESPACE + well_known.NAMESPACE_NAME)
    return any(key.startswith(model.NAMESPACE) and key not in known_keys for key in keys)


def too_large(inquiry: Inquiry, policy: NetworkPolicy) -> Iterator[Cause]:
    """Yield why a policy's rules were dropped."""
    ref = Ref.of(policy)

    def errors() -> dict[str, str]:
        return {each.name: each.error for each in of_namespace(inquiry, ref.namespace)}

    if error := inquiry.once((Policy, ref.namespace), errors).get(f"{ref.namespace}/{ref.name}"):
        step = steps.kubectl("Use fewer peers and ports", "edit", ref)
        yield Cause("PolicyTooLarge", f"{ref.title} is too large.", (ref,), [error], step)


def of_service(inquiry: Inquiry, service: Service) -> Iterator[Cause]:
    """Yield the policy that blocks all clients on all ports of a Service."""
    if denial := _denial(inquiry, service, service.spec.ports, lambda _: True):
        cause, policy = denial
        if causes := [*too_large(inquiry, inquiry.snapshot.find(policy))]:
            yield causes[0].through(Ref.of(service))
            return
        summary = f"{policy.title} blocks all traffic to {Ref.of(service).title}."
        step = steps.kubectl(
            "Add an ingress rule for the clients and the target port", "edit", policy
        )
        yield cause._replace(summary=summary, next=step)


def of_backend(inquiry: Inquiry, service: Service, port: ServicePort) -> Iterator[Cause]:
    """Yield the policy that admits neither the built-in gateway nor clients from outside."""
    has_gateway_namespace = inquiry.snapshot.get(Namespace, "", GATEWAY.namespace) is not None

    def may_admit(rule: Rule) -> bool:
        return bool(rule.networks) or (needs_namespace_labels(rule) and not has_gateway_namespace)

    denial = _denial(inquiry, service, [port], may_admit)
    if denial and not any(of_service(inquiry, service)):
        cause, policy = denial
        summary = f"{policy.title} blocks the Ingress controller from {Ref.of(service).title}."
        peer = f"pods labelled k8s-app={GATEWAY.labels['k8s-app']} in {GATEWAY.namespace}"
        step = steps.kubectl(f"Allow ingress from {peer}", "edit", policy)
        yield cause._replace(summary=summary, next=step)


def _denial(
    inquiry: Inquiry, service: Service, ports: Sequence[ServicePort], admits: Callable[[Rule], bool]
) -> tuple[Cause, Ref] | None:
    """Return the cause if no pod allows the gateway, or has a rule that `admits` accepts, on any
    port.
    """
    snapshot = inquiry.snapshot
    namespace = service.metadata.namespace
    if not (ports and (policies := of_namespace(inquiry, namespace))):
        return None
    isolating: dict[str, Policy] = {}
    last: Pod | None = None
    for pod in snapshot.backing(service):
        if pod.spec.host_network:
            return None
        if last is not None and pod.metadata.labels == last.metadata.labels:
            continue
        if (member := model.member(pod)) is None:
            continue
        last = pod
        server = member.endpoint(labels_of(inquiry, namespace))
        selecting = [
            item for item in policies if INGRESS in item.rules and verdicts.selects(item, server)
        ]
        opened = [_opened(each, admits) for each in selecting]
        if any(_is_allowed(inquiry, opened, server, port) for port in ports):
            return None
        isolating |= {each.name.partition("/")[2]: each for each in selecting}
    return _cause(inquiry, service, ports, isolating, last) if last else None


def _opened(policy: Policy, admits: Callable[[Rule], bool]) -> Policy:
    rules = (
        replace(item, is_any_peer=True) if admits(item) else item for item in policy.rules[INGRESS]
    )
    return replace(policy, rules={INGRESS: tuple(rules)})


def _is_allowed(
    inquiry: Inquiry, policies: list[Policy], server: model.Endpoint, port: ServicePort
) -> bool:
    target = port.target_port or port.port
    protocol = port.protocol or TCP
    port_numbers = (each.number for each in server.ports if each[:2] == (target, protocol))
    if not (number := target if isinstance(target, int) else next(port_numbers, 0)):
        return True  # the real fault is the port name
    gateway = GATEWAY.endpoint(labels_of(inquiry, GATEWAY.namespace))
    connection = verdicts.Connection(gateway, server, protocol, number)
    return verdicts.ingress(lambda _: policies, connection).is_allowed


def labels_of(inquiry: Inquiry, namespace: str) -> dict[str, str]:
    """Return a namespace's labels; only its name if it has not been read."""
    namespace_object = inquiry.snapshot.get(Namespace, "", namespace)
    return (
        namespace_object.metadata.labels
        if namespace_object
        else {well_known.NAMESPACE_NAME: namespace}
    )


def _cause(
    inquiry: Inquiry,
    service: Service,
    ports: Sequence[ServicePort],
    isolating: dict[str, Policy],
    pod: Pod,
) -> tuple[Cause, Ref]:
    # A policy that has rules is more likely the one to correct than a default deny.
    name = min(isolating, key=lambda each: (not isolating[each].rules[INGRESS], each))
    root = Ref.to(NetworkPolicy.resource, service.metadata.namespace, name)
    targets = abbreviate(str(each.target_port or each.port) for each in ports)
    evidence = [
        f"The pods are isolated by {abbreviate(isolating)}; their target port is {targets}."
    ]
    evidence += (f"{each.name}: {each.error}" for each in isolating.values() if each.error)
    due = max(created(service), created(inquiry.snapshot.find(root))) + APPLY_GRACE
    cause = Cause("NetworkPolicyDenies", "", (Ref.of(service), root), evidence, due=due)
    node = inquiry.snapshot.get(Node, "", pod.spec.node_name)
    state = node and node.metadata.annotations.get(policy_table.ANNOTATION, "it lacks support")
    if node and state != policy_table.ENFORCED:
        evidence.append(f"Node {node.metadata.name} does not enforce NetworkPolicies: {state}")
        cause = cause._replace(severity=WARNING)
    return cause, root

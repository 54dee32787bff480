"""Divides a project's manifests into what is installed, the operator's pod, and its webhooks."""

import copy
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, TypeVar

import msgspec

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import Container, Pod, Service
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from . import containers
from .client_configs import ADMISSION_KINDS, CRD, ServicePort, at, client_configs, service_port

INSTALLED_FIRST = ("Namespace", CRD, "PriorityClass", "ServiceAccount", "Secret", "ConfigMap")
ADD_ONS = re.compile(r"(cert-manager\.io|certmanager\.k8s\.io|monitoring\.coreos\.com)/.*")
SAME_AS_V1 = ("rbac.authorization.k8s.io/v1beta1", "policy/v1beta1", "scheduling.k8s.io/v1beta1")
COPY = "-pybernetes"
CHOOSE = "choose with --deployment (in Python, deployment=)"

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Deploy:
    """An operator as its project deploys it."""

    objects: tuple[Json, ...]
    """What is installed, in order: the Deployment has no replicas, and no webhook is configured."""
    pod: Pod
    container: Container
    webhooks: tuple[Json, ...]
    """The webhook configurations and CRDs that call the operator."""
    ports: Mapping[ServicePort, int]
    """The operator's port behind each Service port that they call."""
    notes: tuple[str, ...]
    """What was left out, or has no effect."""

    @property
    def serving(self) -> tuple[str, ...]:
        """The Secrets whose mounted certificate is replaced by one that the API server trusts."""
        return containers.serving_secrets(self.pod, self.container) if self.webhooks else ()


def deploy_of(manifests: Sequence[Json], choice: str, namespace: str) -> Deploy:
    """`choice` is "" or NAME[/CONTAINER], and `namespace` the default. Raises ValueError."""
    trees, notes = _usable(copy.deepcopy(manifests))
    name, _, container_name = choice.partition("/")
    deployment = _deployment(trees, name)
    pod = _pod(deployment, namespace)
    container = _container(pod, deployment["metadata"]["name"], container_name)
    deployment["spec"]["replicas"] = 0
    served = dict(_served(trees, pod, container, namespace))
    objects = []
    webhooks = []
    for tree in trees:
        if not any(client_configs(tree)):
            objects.append(tree)
            continue
        foreign = [each for each in client_configs(tree) if service_port(each) not in served]
        notes += [
            f"{_title(tree)}: the webhooks of Service {each['service']['name']} are left out,"
            " because it does not lead to the operator."
            for each in foreign
        ]
        if tree["kind"] == CRD:
            spec = {key: value for key, value in tree["spec"].items() if key != "conversion"}
            objects.append(tree | {"spec": spec})
            webhooks += [] if foreign or len(spec.get("versions") or ()) == 1 else [tree]
        elif kept := [each for each in tree["webhooks"] if each.get("clientConfig") not in foreign]:
            webhooks.append(tree | {"webhooks": kept})
    if webhooks and _may_inject_a_ca(trees):
        webhooks = [each for tree in webhooks for each in _with_a_copy(tree)]
        notes.append(
            f"The operator may write its own caBundle, so copies named *{COPY} of its webhook"
            " configurations call it, and the originals have no rules."
        )
    if converted := [each["metadata"]["name"] for each in webhooks if each["kind"] == CRD]:
        notes.append(
            "Objects that are created before the operator starts are not converted, and must have"
            f" the storage version: {', '.join(converted)}."
        )
    called = [service_port(each) for tree in webhooks for each in client_configs(tree)]
    objects += _implied(objects, pod, namespace)
    order = {kind: index for index, kind in enumerate(INSTALLED_FIRST)}
    objects.sort(key=lambda each: order.get(each["kind"], len(order)))
    notes += containers.notes(pod, container)
    ports = {each: served[each] for each in called}
    return Deploy(
        tuple(objects), pod, container, tuple(webhooks), ports, tuple(dict.fromkeys(notes))
    )


def _may_inject_a_ca(trees: Sequence[Json]) -> bool:
    rules = (each.get("rules") for each in trees if each["kind"] == "ClusterRole")
    return any(
        "webhookconfigurations" in str(at(rule, "resources"))
        and re.search(r"update|patch|\*", str(at(rule, "verbs")))
        for each in rules
        if isinstance(each, list)
        for rule in each
    )


def _with_a_copy(tree: Json) -> list[Json]:
    """Return a webhook configuration that matches nothing, and a copy under another name."""
    if tree["kind"] == CRD:
        return [tree]
    inert = tree | {"webhooks": [each | {"rules": []} for each in tree["webhooks"]]}
    return [inert, copy.deepcopy(tree) | {"metadata": {"name": tree["metadata"]["name"] + COPY}}]


def _title(tree: Json) -> str:
    return f"{tree['kind']} {tree['metadata'].get('name') or tree['metadata']['generateName']}"


def _usable(trees: Sequence[Json]) -> tuple[list[Json], list[str]]:
    """Return the objects that a cluster without add-ons or images can use, and notes."""
    own_groups = [at(each, "spec", "group") for each in trees if each["kind"] == CRD]
    kept: list[Json] = []
    left_out: dict[str, list[str]] = {}
    for tree in trees:
        kind = tree["kind"]
        version = tree["apiVersion"]
        name = at(tree, "metadata", "name") or at(tree, "metadata", "generateName")
        if not isinstance(name, str) or not isinstance(
            tree["metadata"].get("namespace") or "", str
        ):
            raise ValueError(f"{kind}: metadata.name must be a string, as must metadata.namespace")
        hooks = str(at(tree, "metadata", "annotations", "helm.sh/hook") or "")
        if hooks and ("install" not in hooks or kind in ("Job", "Pod")):
            reason = "Helm hooks do not run"
        elif ADD_ONS.fullmatch(version) and version.partition("/")[0] not in own_groups:
            reason = "cert-manager and prometheus-operator are not needed"
        elif kind == "APIService" and at(tree, "spec", "service"):
            reason = "aggregated APIs are not sent to the operator"
        elif kind == "PodSecurityPolicy":
            reason = "Kubernetes has removed the kind"
        elif kind in (CRD, *ADMISSION_KINDS) and version.endswith("/v1beta1"):
            raise ValueError(f"{_title(tree)}: Kubernetes 1.22 removed {version}; generate v1")
        else:
            if version in SAME_AS_V1:
                tree["apiVersion"] = version.removesuffix("beta1")
            kept.append(tree)
            continue
        left_out.setdefault(reason, []).append(_title(tree))
    return kept, [f"Left out, as {why}: {', '.join(names)}." for why, names in left_out.items()]


def _deployment(trees: Sequence[Json], name: str) -> Json:
    found = [each for each in trees if each["kind"] == "Deployment" and "name" in each["metadata"]]
    if not found:
        raise ValueError(
            "there is no Deployment. Name the kustomization, chart or YAML that has the operator's"
            " Deployment, such as config/default"
        )
    chosen = [each for each in found if name in ("", each["metadata"]["name"])]
    if len(chosen) != 1:
        problem = "there are several Deployments" if chosen else f'there is no Deployment "{name}"'
        names = ", ".join(each["metadata"]["name"] for each in found)
        raise ValueError(f"{problem}; {CHOOSE} one of: {names}")
    return chosen[0]


def _normalized(value: Any, key: str = "") -> Any:
    """Drop nulls and turn quantities into strings, as the API server does."""
    if isinstance(value, list):
        return [_normalized(each) for each in value if each is not None]
    if not isinstance(value, dict):
        return str(value) if key in ("divisor", "sizeLimit") else value
    if key in ("limits", "requests", "overhead"):
        return {name: str(each) for name, each in value.items() if each is not None}
    return {name: _normalized(each, name) for name, each in value.items() if each is not None}


def _typed(tree: Json, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(msgspec.json.encode(_normalized(tree)), type=kind)
    except msgspec.ValidationError as error:
        raise ValueError(f"{_title(tree)}: {error}") from None


def _pod(tree: Json, namespace: str) -> Pod:
    deployment = _typed(tree, Deployment)
    replace = msgspec.structs.replace
    template = deployment.spec.template
    if not template.spec.containers:
        raise ValueError(f"{_title(tree)}: has no containers")
    metadata = replace(
        template.metadata,
        name=f"{deployment.metadata.name}-0",
        namespace=deployment.metadata.namespace or namespace,
        uid=containers.POD_UID,
    )
    account = template.spec.service_account_name or template.spec.service_account or "default"
    return Pod(metadata=metadata, spec=replace(template.spec, service_account_name=account))


def _container(pod: Pod, deployment: str, name: str) -> Container:
    by_name = {each.name: each for each in pod.spec.containers}
    others = [each for each in by_name if not each.endswith("-proxy")] or list(by_name)
    only = others[0] if len(others) == 1 else ""
    guesses = (pod.metadata.annotations.get(well_known.DEFAULT_CONTAINER, ""), "manager", only)
    for each in [name] if name else guesses:
        if each in by_name:
            return by_name[each]
    problem = f'no container "{name}"' if name else "several containers"
    names = ", ".join(f"{deployment}/{each}" for each in by_name)
    raise ValueError(f"Deployment {deployment} has {problem}; {CHOOSE} one of: {names}")


def _served(
    trees: Sequence[Json], pod: Pod, container: Container, namespace: str
) -> Iterator[tuple[ServicePort, int]]:
    """Yield the Service ports that lead to a container, each with its port there."""
    named = {each.name: each.container_port for each in container.ports}
    of_sidecars = {
        port.container_port
        for each in pod.spec.containers
        if each is not container
        for port in each.ports
    }
    for tree in trees:
        if (tree["apiVersion"], tree["kind"]) != ("v1", "Service"):
            continue
        service = _typed(tree, Service)
        selector = service.spec.selector.items()
        where = service.metadata.namespace or namespace
        if where == pod.metadata.namespace and selector and selector <= pod.metadata.labels.items():
            for port in service.spec.ports:
                target = port.target_port or port.port
                number = named.get(target) if isinstance(target, str) else target
                if number and number not in of_sidecars:
                    yield (where, service.metadata.name, port.port), number


def _implied(trees: Sequence[Json], pod: Pod, namespace: str) -> list[Json]:
    """Return the Namespaces, and the default ServiceAccount, that the objects take for granted."""
    used = {each["metadata"].get("namespace") or namespace for each in trees} - {namespace}
    implied = [("Namespace", {"name": name}) for name in sorted(used)]
    if pod.spec.service_account_name == "default":  # its controller may be slower than we are
        implied.append(("ServiceAccount", {"name": "default", "namespace": pod.metadata.namespace}))
    defined = {(each["kind"], each["metadata"].get("name")) for each in trees}
    return [
        {"apiVersion": "v1", "kind": kind, "metadata": metadata}
        for kind, metadata in implied
        if (kind, metadata["name"]) not in defined
    ]

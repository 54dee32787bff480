"""Divides a project's manifests into what is installed, the operator's pod, and its webhooks.

With `--deploy`, the user's command runs in place of the operator's pod (see `testbed/deploy.py`).
So the Deployment is scaled to zero, and the webhooks are set aside, to be pointed at that command
when it starts. A `tree` is one manifest as JSON.
"""

import copy
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import msgspec

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import Container, Pod, Service
from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from . import containers
from .client_configs import (
    ADMISSION_KINDS,
    CRD,
    ServicePort,
    client_configs,
    field_at,
    service_port,
)

INSTALLED_FIRST = ("Namespace", CRD, "PriorityClass", "ServiceAccount", "Secret", "ConfigMap")
ADD_ONS = re.compile(r"(cert-manager\.io|certmanager\.k8s\.io|monitoring\.coreos\.com)/.*")
"""Matches the apiVersions of cert-manager and prometheus-operator."""
SAME_AS_V1 = ("rbac.authorization.k8s.io/v1beta1", "policy/v1beta1", "scheduling.k8s.io/v1beta1")
"""Removed API versions whose objects are installed as v1."""
KUBEBUILDER_CONTAINER = "manager"
COPY_SUFFIX = "-pybernetes"
HOW_TO_CHOOSE = "choose with --deployment (in Python, deployment=)"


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
    """The container port for each (namespace, Service name, port) that the webhooks call."""
    notes: tuple[str, ...]
    """Sentences for the user about what was left out, or has no effect."""

    @property
    def serving(self) -> tuple[str, ...]:
        """The Secrets whose mounted certificate is replaced by one that the API server trusts."""
        return containers.serving_secrets(self.pod, self.container) if self.webhooks else ()


def deploy_of(manifests: Sequence[Json], choice: str, namespace: str) -> Deploy:
    """Divide a project's manifests. Raises ValueError.

    `choice` selects the operator as DEPLOYMENT[/CONTAINER]; with "", it is guessed. `namespace` is
    the default for objects that name no namespace.
    """
    trees, notes = _filter_installable(copy.deepcopy(manifests))
    name, _, container_name = choice.partition("/")
    deployment = _choose_deployment(trees, name)
    pod = _pod_of(deployment, namespace)
    container = _choose_container(pod, deployment["metadata"]["name"], container_name)
    deployment["spec"]["replicas"] = 0
    operator_ports = dict(_ports_of_operator(trees, pod, container, namespace))
    objects, webhooks, webhook_notes = _set_webhooks_aside(trees, operator_ports)
    notes += webhook_notes
    if webhooks and _may_inject_a_ca(trees):
        webhooks = [variant for tree in webhooks for variant in _inert_original_and_copy(tree)]
        notes.append(
            f"The operator may write its own caBundle, so copies named *{COPY_SUFFIX} of its"
            " webhook configurations call it, and the originals have no rules."
        )
    if converted_crds := [tree["metadata"]["name"] for tree in webhooks if tree["kind"] == CRD]:
        notes.append(
            "Objects that are created before the operator starts are not converted, and must have"
            f" the storage version: {', '.join(converted_crds)}."
        )
    called_ports = [service_port(config) for tree in webhooks for config in client_configs(tree)]
    objects += _implied_objects(objects, pod, namespace)
    order = {kind: index for index, kind in enumerate(INSTALLED_FIRST)}
    objects.sort(key=lambda obj: order.get(obj["kind"], len(order)))
    notes += containers.omission_notes(pod, container)
    ports = {port: operator_ports[port] for port in called_ports}
    return Deploy(
        objects=tuple(objects),
        pod=pod,
        container=container,
        webhooks=tuple(webhooks),
        ports=ports,
        notes=tuple(dict.fromkeys(notes)),
    )


def _set_webhooks_aside(
    trees: Sequence[Json], operator_ports: Mapping[ServicePort, int]
) -> tuple[list[Json], list[Json], list[str]]:
    """Return the objects to install at once, those that call the operator, and notes.

    A CRD can be in both lists: it is first installed without its conversion webhook. Webhooks of
    other Services are dropped, each with a note.
    """
    objects = []
    webhooks = []
    notes: list[str] = []
    for tree in trees:
        if not any(client_configs(tree)):  # no webhook in this object calls a Service
            objects.append(tree)
            continue
        foreign = [
            config for config in client_configs(tree) if service_port(config) not in operator_ports
        ]
        notes.extend(
            f"{_title(tree)}: the webhooks of Service {config['service']['name']} are left out,"
            " because it does not lead to the operator."
            for config in foreign
        )
        if tree["kind"] == CRD:
            spec = {key: value for key, value in tree["spec"].items() if key != "conversion"}
            objects.append(tree | {"spec": spec})
            has_one_version = len(spec.get("versions") or ()) == 1  # then nothing is converted
            if not foreign and not has_one_version:
                webhooks.append(tree)
        elif kept := [hook for hook in tree["webhooks"] if hook.get("clientConfig") not in foreign]:
            webhooks.append(tree | {"webhooks": kept})
    return objects, webhooks, notes


def _may_inject_a_ca(trees: Sequence[Json]) -> bool:
    """Return whether a ClusterRole may let the operator change webhook configurations."""
    for tree in trees:
        rules = tree.get("rules")
        if tree["kind"] != "ClusterRole" or not isinstance(rules, list):
            continue
        for rule in rules:
            is_about_webhooks = "webhookconfigurations" in str(field_at(rule, "resources"))
            if is_about_webhooks and re.search(r"update|patch|\*", str(field_at(rule, "verbs"))):
                return True
    return False


def _inert_original_and_copy(tree: Json) -> list[Json]:
    """Return a webhook configuration without its rules, and a full copy under another name.

    The operator may overwrite the original's caBundle. It does not know the copy, which therefore
    keeps working. A CRD is returned unchanged.
    """
    if tree["kind"] == CRD:
        return [tree]
    inert = tree | {"webhooks": [webhook | {"rules": []} for webhook in tree["webhooks"]]}
    return [
        inert,
        copy.deepcopy(tree) | {"metadata": {"name": tree["metadata"]["name"] + COPY_SUFFIX}},
    ]


def _title(tree: Json) -> str:
    return f"{tree['kind']} {tree['metadata'].get('name') or tree['metadata']['generateName']}"


def _filter_installable(trees: Sequence[Json]) -> tuple[list[Json], list[str]]:
    """Return the objects that work without add-ons or images, and notes about the others."""
    own_groups = [field_at(tree, "spec", "group") for tree in trees if tree["kind"] == CRD]
    kept: list[Json] = []
    left_out: dict[str, list[str]] = {}
    for tree in trees:
        kind = tree["kind"]
        version = tree["apiVersion"]
        name = field_at(tree, "metadata", "name") or field_at(tree, "metadata", "generateName")
        namespace = field_at(tree, "metadata", "namespace") or ""
        if not isinstance(name, str) or not isinstance(namespace, str):
            raise ValueError(f"{kind}: metadata.name must be a string, as must metadata.namespace")
        if reason := _reason_to_leave_out(tree, own_groups):
            left_out.setdefault(reason, []).append(_title(tree))
            continue
        if kind in (CRD, *ADMISSION_KINDS) and version.endswith("/v1beta1"):
            raise ValueError(f"{_title(tree)}: Kubernetes 1.22 removed {version}; generate v1")
        if version in SAME_AS_V1:
            tree["apiVersion"] = version.removesuffix("beta1")
        kept.append(tree)
    return kept, [f"Left out, as {why}: {', '.join(names)}." for why, names in left_out.items()]


def _reason_to_leave_out(tree: Json, own_groups: Sequence[str]) -> str:
    """Return why an object is not installed, or "". `own_groups` are the project's API groups."""
    kind = tree["kind"]
    group, _, _ = tree["apiVersion"].partition("/")
    hooks = str(field_at(tree, "metadata", "annotations", "helm.sh/hook") or "")
    # Of Helm's hooks, keep only the install hooks that run nothing, such as a Secret.
    if hooks and ("install" not in hooks or kind in ("Job", "Pod")):
        return "Helm hooks do not run"
    if ADD_ONS.fullmatch(tree["apiVersion"]) and group not in own_groups:
        return "cert-manager and prometheus-operator are not needed"
    if kind == "APIService" and field_at(tree, "spec", "service"):
        return "aggregated APIs are not sent to the operator"
    if kind == "PodSecurityPolicy":
        return "Kubernetes has removed the kind"
    return ""


def _choose_deployment(trees: Sequence[Json], name: str) -> Json:
    """Return the named Deployment or, if `name` is empty, the only one. Raises ValueError."""
    deployments = [
        tree for tree in trees if tree["kind"] == "Deployment" and "name" in tree["metadata"]
    ]
    if not deployments:
        raise ValueError(
            "there is no Deployment. Name the kustomization, chart or YAML that has the operator's"
            " Deployment, such as config/default"
        )
    chosen = [tree for tree in deployments if name in ("", tree["metadata"]["name"])]
    if len(chosen) != 1:
        problem = "there are several Deployments" if chosen else f'there is no Deployment "{name}"'
        names = ", ".join(tree["metadata"]["name"] for tree in deployments)
        raise ValueError(f"{problem}; {HOW_TO_CHOOSE} one of: {names}")
    return chosen[0]


def _normalize(value: Any, key: str = "") -> Any:
    """Drop nulls and turn quantities into strings, as the API server does."""
    if isinstance(value, list):
        return [_normalize(item) for item in value if item is not None]
    if not isinstance(value, dict):
        return str(value) if key in ("divisor", "sizeLimit") else value
    if key in ("limits", "requests", "overhead"):
        return {name: str(item) for name, item in value.items() if item is not None}
    return {name: _normalize(item, name) for name, item in value.items() if item is not None}


def _decode[T](tree: Json, kind: type[T]) -> T:
    try:
        return msgspec.json.decode(msgspec.json.encode(_normalize(tree)), type=kind)
    except msgspec.ValidationError as error:
        raise ValueError(f"{_title(tree)}: {error}") from None


def _pod_of(tree: Json, namespace: str) -> Pod:
    """Return the pod that a Deployment would create. Raises ValueError."""
    deployment = _decode(tree, Deployment)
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


def _choose_container(pod: Pod, deployment: str, name: str) -> Container:
    """Return the named container or, if `name` is empty, the likely one. Raises ValueError."""
    by_name = {container.name: container for container in pod.spec.containers}
    # A name such as kube-rbac-proxy marks a sidecar.
    not_proxies = [key for key in by_name if not key.endswith("-proxy")] or list(by_name)
    sole_non_proxy = not_proxies[0] if len(not_proxies) == 1 else ""
    default = pod.metadata.annotations.get(well_known.DEFAULT_CONTAINER, "")
    candidates = [name] if name else [default, KUBEBUILDER_CONTAINER, sole_non_proxy]
    for candidate in candidates:
        if candidate in by_name:
            return by_name[candidate]
    problem = f'no container "{name}"' if name else "several containers"
    names = ", ".join(f"{deployment}/{key}" for key in by_name)
    raise ValueError(f"Deployment {deployment} has {problem}; {HOW_TO_CHOOSE} one of: {names}")


def _ports_of_operator(
    trees: Sequence[Json], pod: Pod, container: Container, namespace: str
) -> Iterator[tuple[ServicePort, int]]:
    """Yield each Service port that leads to the container, with the container port behind it."""
    port_by_name = {port.name: port.container_port for port in container.ports}
    sidecar_ports = {
        port.container_port
        for other in pod.spec.containers
        if other is not container
        for port in other.ports
    }
    for tree in trees:
        if (tree["apiVersion"], tree["kind"]) != ("v1", "Service"):
            continue
        service = _decode(tree, Service)
        selector = service.spec.selector.items()
        service_namespace = service.metadata.namespace or namespace
        matches_labels = selector and selector <= pod.metadata.labels.items()
        if service_namespace == pod.metadata.namespace and matches_labels:
            for port in service.spec.ports:
                target = port.target_port or port.port
                number = port_by_name.get(target) if isinstance(target, str) else target
                if number and number not in sidecar_ports:
                    yield (service_namespace, service.metadata.name, port.port), number


def _implied_objects(trees: Sequence[Json], pod: Pod, namespace: str) -> list[Json]:
    """Return the Namespaces, and the default ServiceAccount, that the objects take for granted."""
    used = {tree["metadata"].get("namespace") or namespace for tree in trees} - {namespace}
    implied = [("Namespace", {"name": name}) for name in sorted(used)]
    if pod.spec.service_account_name == "default":
        # The ServiceAccount controller creates it too, but perhaps not before it is needed.
        implied.append(("ServiceAccount", {"name": "default", "namespace": pod.metadata.namespace}))
    defined = {(tree["kind"], tree["metadata"].get("name")) for tree in trees}
    return [
        {"apiVersion": "v1", "kind": kind, "metadata": metadata}
        for kind, metadata in implied
        if (kind, metadata["name"]) not in defined
    ]

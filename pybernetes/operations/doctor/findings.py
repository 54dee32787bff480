"""Adds what only the host knows to the findings of `pybernetes why`, for a local cluster.

These are firewall rules and routes that block pods, and hints for typical errors in a container's
log. Many of those come from a rootless cluster with other settings than the defaults: its pods
share the host's network, have one user ID, and may run on the host's files.
"""

import re
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Final

from pybernetes.api.core_v1 import ContainerStatus, Node, Pod, Service
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.diagnosis.core.findings import ERROR, Finding, Ref
from pybernetes.diagnosis.core.steps import on_host, with_cause
from pybernetes.machinery import errors
from pybernetes.machinery.host_restrictions import RESTART, USE_FULL, Restriction

NO_DNS: Final = "pods share the host's network, and have no cluster DNS or `kubernetes` Service"

# Typical errors in a container's log.
_NETWORK_ERROR: Final = re.compile(
    r"name resolution|not known|no such host|bad address|resolve host|host not found|ENOTFOUND"
    r"|EAI_AGAIN|UnknownHost|address (already )?in use|EADDRINUSE|(bind|listen).*permission denied"
    r"|serviceaccount/token|service token file",
    re.IGNORECASE,
)
_USER_SWITCH_ERROR: Final = re.compile(
    r"(chown|ownership|set(res?|e)?[ug]id|groups|switching).*(invalid argument|not permitted)",
    re.IGNORECASE,
)
_FILE_OWNER_ERROR: Final = re.compile(
    r"permission denied|AccessDenied|wrong ownership", re.IGNORECASE
)
_LOOPBACK_ADDRESS_ERROR: Final = re.compile(
    r"no private (IP|IPv4|network)|non-?loopback|site.local|not advertisable", re.IGNORECASE
)
_MISSING_FILE_ERROR: Final = re.compile(
    r"no such file|not found|can't open|cannot open|no module named|cannot find module",
    re.IGNORECASE,
)


def of_host(spec: ClusterSpec) -> list[Finding]:
    """Return the firewall rules and routes that block the cluster's pods."""
    # Linux only; `console` imports this module on other platforms too
    from pybernetes.cluster import host_network

    node = Ref.to(Node.resource, "", spec.node_name(1))
    return [
        Finding(
            ERROR, reason, f"On the host, {restriction.cause}.", (node,), steps=(restriction.fix,)
        )
        for reason, restrictions in (
            ("HostFirewall", host_network.firewall_restrictions(spec)),
            ("HostRoute", host_network.route_restrictions(spec)),
        )
        for restriction in restrictions
    ]


async def with_hint(spec: ClusterSpec, client: ObjectsClient, finding: Finding) -> Finding:
    """Add a hint about the cluster's settings or the host if a log shows a typical error."""
    finding = _with_local_fix(finding, spec)
    log = "\n".join(finding.log)
    cause = ""
    step = on_host("Run pods as Kubernetes does", USE_FULL)
    shares_host_network = not spec.privileged and not spec.has_rootless_network
    if shares_host_network and _NETWORK_ERROR.search(log):
        cause = f"With --rootless-network host, {NO_DNS}."
    elif restriction := await _rootless_restriction(spec, client, finding):
        cause = f"The cluster is rootless: {restriction.cause}."
        step = on_host("", restriction.fix)
    elif spec.images == "auto" and finding.wants_log and _MISSING_FILE_ERROR.search(log):
        namespace, name, container, *_ = finding.wants_log
        with suppress(errors.NotFound, errors.Forbidden):  # the finding is right without a hint
            if image := _unused_image(await client.get(Pod, name, namespace), container):
                cause = f'With --images auto, it runs on the host\'s files, not on image "{image}".'
    return with_cause(finding, cause, step) if cause else finding


def _with_local_fix(finding: Finding, spec: ClusterSpec) -> Finding:
    """Adapt a finding's fix to this cluster, if the fix is to allow namespaces on the host."""
    if (fix := finding.host_fix) is None:
        return finding
    steps = on_host(fix.advice, _fix_with_restart(fix.restriction, spec))
    return replace(finding, steps=tuple(map(str, steps)))


def moved_ports(spec: ClusterSpec, service: Service) -> Iterator[str]:
    """Yield where the host reaches the ports of a Service that a rootless cluster cannot bind."""
    from pybernetes.linux import high_ports, rootless_network

    if not spec.has_rootless_network or service.spec.cluster_ip in ("", "None"):
        return
    port_mapping = high_ports.of(spec.run)
    load_balancer_ips = [ingress.ip for ingress in service.status.load_balancer.ingress]
    for address in load_balancer_ips or [service.spec.cluster_ip]:
        is_private = spec.has_private_cluster_ips and address == service.spec.cluster_ip
        host = high_ports.on_loopback(address) if is_private else address
        for port in service.spec.ports:
            host_port = port.port
            if port_mapping:
                host_port = port_mapping.real(host, host_port, is_tcp=port.protocol != "UDP")
            elif not rootless_network.failure(spec.run):  # setting up the pod network did not fail
                host_port = rootless_network.port_on_host(host_port)
            if (host, host_port) != (address, port.port):
                yield f"Without root, the host reaches port {port.port} at {host}:{host_port}."


def _fix_with_restart(restriction: Restriction, spec: ClusterSpec) -> str:
    """Return the restriction's fix. If it is a command, it also restarts the cluster."""
    from pybernetes.cluster.host_isolation import with_restart

    return with_restart(restriction, spec).fix


async def _rootless_restriction(
    spec: ClusterSpec, client: ObjectsClient, finding: Finding
) -> Restriction | None:
    """Return the limit of a running rootless cluster that explains an error in a log, if any.

    The error may be about a loopback address, about switching users, or about the owners of files.
    """
    log = "\n".join(finding.log)
    if spec.privileged or not finding.wants_log:
        return None
    is_about_users = _USER_SWITCH_ERROR.search(log)
    is_about_files = _FILE_OWNER_ERROR.search(log)
    tracing_cause = finding.wants_log.traced_because  # None unless the container was traced
    if _LOOPBACK_ADDRESS_ERROR.search(log):
        if tracing_cause and spec.has_rootless_network:
            return Restriction(
                "its traced pods have loopback addresses", _fix_with_restart(tracing_cause, spec)
            )
        return _loopback_restriction(spec)
    # The remaining causes concern subordinate user IDs, which traced containers do not need.
    if tracing_cause or not (is_about_users or is_about_files):
        return None
    from pybernetes.cluster.host_isolation import user_id_restriction

    restriction = user_id_restriction(spec)
    if restriction and is_about_users:
        return restriction
    namespace, name, container, *_ = finding.wants_log
    with suppress(errors.NotFound, errors.Forbidden):
        status = _container_status(await client.get(Pod, name, namespace), container)
        if _is_on_image(status):
            return restriction or _owner_restriction(spec, status)
    return None


def _loopback_restriction(spec: ClusterSpec) -> Restriction | None:
    """Return why the pods have loopback addresses, which some programs reject; else None."""
    from pybernetes.cluster import rootless

    cause = "its pods have loopback addresses"
    holder = rootless.running(spec)
    if holder is None:
        return Restriction(f"on the host's network, {cause}", USE_FULL)
    _, network = holder
    if not network.pods.is_loopback:
        return None
    if spec.has_own_pod_cidr:
        return Restriction(f"with --pod-cidr, {cause}", "pybernetes up --name other")
    return Restriction(f"an older version started it, and {cause}", RESTART)


def _owner_restriction(spec: ClusterSpec, status: ContainerStatus) -> Restriction | None:
    """Return why the files of a container's image lack their owners."""
    from pybernetes.engine.images.layer_kinds import TRACED_KIND
    from pybernetes.engine.images.store import Store, has_owners

    if not spec.is_rootless_full:
        cause = "with --images auto or --rootless-network host, an image's files lose their owners"
        return Restriction(cause, USE_FULL)
    image = Store(spec.image_store).find(status.image_id)
    # A layer's name says how it was unpacked. Layers for traced pods keep the owners in xattrs.
    if image is None or has_owners(image.layers[0]) or image.layers[0].startswith(TRACED_KIND):
        return None
    cause = f'image "{status.image}" was stored without the owners of its files'
    fix = "load it again with `pybernetes load`, or pull it with imagePullPolicy: Always"
    return Restriction(cause, fix)


def _container_status(pod: Pod, container: str) -> ContainerStatus:
    statuses = (*pod.status.init_container_statuses, *pod.status.container_statuses)
    return next((status for status in statuses if status.name == container), ContainerStatus())


def _is_on_image(status: ContainerStatus) -> bool:
    """Return whether the process runtime ran a container on its image, not the host's files."""
    return status.container_id.startswith("process://") and "sha256:" in status.image_id


def _unused_image(pod: Pod, container: str) -> str:
    """Return the image of a container that ran on the host's files, and so has no image digest."""
    status = _container_status(pod, container)
    is_process_runtime = status.container_id.startswith("process://")
    return status.image if is_process_runtime and not _is_on_image(status) else ""

"""Findings of `pybernetes why` for a local cluster: host faults, and the lack of --full."""

import re
from contextlib import suppress
from dataclasses import replace
from typing import Final

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.diagnosis.core.findings import ERROR, Finding, Ref
from pybernetes.machinery import errors
from pybernetes.machinery.host_restrictions import USE_FULL

NO_DNS: Final = "pods share the host's network, and have no cluster DNS or `kubernetes` Service"

_NETWORK_ERROR: Final = re.compile(
    r"name resolution|not known|no such host|bad address|resolve host|host not found|ENOTFOUND"
    r"|EAI_AGAIN|UnknownHost|address (already )?in use|EADDRINUSE|(bind|listen).*permission denied"
    r"|serviceaccount/token|service token file",
    re.IGNORECASE,
)
_USER_ERROR: Final = re.compile(
    r"(chown|ownership|set(res?|e)?[ug]id|groups|switching).*(invalid argument|not permitted)",
    re.IGNORECASE,
)
_FILE_ERROR: Final = re.compile(
    r"no such file|not found|can't open|cannot open|no module named|cannot find module",
    re.IGNORECASE,
)


def of_host(spec: ClusterSpec) -> list[Finding]:
    """Return the firewall rules and routes that block the cluster's pods."""
    from pybernetes.cluster import (
        host_network,  # `console` imports this module on other platforms too
    )

    node = Ref.to(Node.resource, "", spec.node_name(1))
    return [
        Finding(ERROR, reason, f"On the host, {each.cause}.", (node,), next=each.fix)
        for reason, restrictions in (
            ("HostFirewall", host_network.firewall_restrictions(spec)),
            ("HostRoute", host_network.route_restrictions(spec)),
        )
        for each in restrictions
    ]


async def with_hint(spec: ClusterSpec, client: ObjectsClient, finding: Finding) -> Finding:
    """Add a hint about the cluster's settings or the host if a log shows a typical error."""
    log, cause, step = "\n".join(finding.log), "", f"Run pods as Kubernetes does: {USE_FULL}"
    if not spec.privileged and _USER_ERROR.search(log):
        from pybernetes.cluster.host_isolation import subordinate_id_restriction

        if restriction := subordinate_id_restriction():
            cause, step = f"On the host, {restriction.cause}.", restriction.fix
    elif not spec.privileged and not spec.has_rootless_network and _NETWORK_ERROR.search(log):
        cause = f"Without --full, {NO_DNS}."
    elif spec.images == "auto" and finding.wants_log and _FILE_ERROR.search(log):
        namespace, name, container, *_ = finding.wants_log
        with suppress(errors.NotFound, errors.Forbidden):  # the finding is right without a hint
            if image := _unused_image(await client.get(Pod, name, namespace), container):
                cause = f'Without --full, it runs on the host\'s files, not on image "{image}".'
    return replace(finding, evidence=(*finding.evidence, cause), next=step) if cause else finding


def _unused_image(pod: Pod, container: str) -> str:
    """Return the image of a container that ran on the host's files, and so has no image digest."""
    for each in (*pod.status.init_container_statuses, *pod.status.container_statuses):
        if each.name == container and each.container_id.startswith("process://"):
            return "" if "sha256:" in each.image_id else each.image
    return ""

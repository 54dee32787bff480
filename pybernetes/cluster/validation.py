"""Validates a cluster's spec. Each error names the flag of `pybernetes up` that sets the field.

Many checks parse a value and discard the result: the parser's ValueError becomes the flag's error.
Properties such as `spec.release` and `spec.backup_interval_s` are such parsers too.
"""

import ipaddress
from collections.abc import Iterator
from contextlib import contextmanager

from pybernetes.contracts import gaps, ingress_ports
from pybernetes.machinery import names, releases
from pybernetes.services.apiserver.settings.worker_count import WORKERS_MAX

from .settings import SETTINGS, flag_of
from .spec import NODES_MAX, ClusterError, ClusterSpec

STORES_ALLOWED = (1, 3, 5)
SIMULATED_MAX = 8_000
"""The maximum number of simulated nodes, each of which takes one /24 of a separate network."""
CERTIFICATE_LIFETIME_MIN_S = 10
CERTIFICATE_LIFETIME_MAX_S = 10 * 365 * 86_400
"""Ten years, which is the lifetime of the CA itself."""
MACHINE_NAME_MAX = 63
"""A machine's name becomes the label kubernetes.io/hostname, so it must fit a label value."""
# These two messages continue the words "a multi-machine cluster".
NOT_ROOTLESS = (
    "needs root. A rootless cluster's node and Service IPs are loopback addresses: run"
    " `pybernetes save`, start a copy as root with `pybernetes up --from`, and convert that."
    ' See "Adding machines to a local cluster" in docs/operations.md'
)
ONE_MEMBER = (
    "has one store member on each machine; use --stores 1. To convert an existing cluster, run"
    " `pybernetes backup FILE.tar.gz`, `pybernetes down`,"
    " `pybernetes restore FILE.tar.gz --stores 1`, `pybernetes down`, and this command again."
    " See docs/backup.md"
)


def validate(spec: ClusterSpec) -> None:
    """Raise ClusterError for the first invalid field or combination of fields."""
    _validate_counts(spec)
    _validate_node_size(spec)
    validate_autoscaling(spec)
    _validate_choices(spec)
    validate_release(spec)
    _validate_cidrs(spec)
    _validate_api_access(spec)
    _validate_traffic(spec)
    _validate_backups(spec)
    _validate_tls_sans(spec)
    _validate_cloud_provider(spec)
    _validate_machine(spec)
    if spec.has_rootless_network and spec.runtime not in ("auto", "process"):
        raise ClusterError(
            f"--runtime {spec.runtime} without root cannot give pods their own networks; use"
            " --runtime process or `pybernetes up --in-docker`, or run as root"
        )


@contextmanager
def _errors_as_invalid(flag: str, value: str | float) -> Iterator[None]:
    """Report a ValueError in the block as an invalid value of the flag."""
    try:
        yield
    except ValueError as error:
        raise ClusterError(f"{flag}: Invalid value: {value!r}: {error}") from error


def _validate_counts(spec: ClusterSpec) -> None:
    runs_own_store = not (spec.worker or spec.etcd_servers)  # a worker has no control plane
    if runs_own_store and spec.stores not in STORES_ALLOWED:
        raise ClusterError(f"--stores: Invalid value: {spec.stores}: must be 1, 3 or 5")
    nodes_min = 0 if spec.has_simulated else 1
    if not nodes_min <= spec.nodes <= NODES_MAX:
        raise ClusterError(
            f"--nodes: Invalid value: {spec.nodes}: must be 1 to {NODES_MAX}, or 0 with simulated"
            " nodes"
        )
    if not 0 <= (spec.simulated_nodes or 0) <= SIMULATED_MAX:
        raise ClusterError(
            f"--simulated-nodes: Invalid value: {spec.simulated_nodes}: must be 0 to"
            f" {SIMULATED_MAX}"
        )
    if not 0 <= spec.apiserver_workers <= WORKERS_MAX:
        raise ClusterError(
            f"--apiserver-workers: Invalid value: {spec.apiserver_workers}: must be 0 to"
            f" {WORKERS_MAX}"
        )


def _validate_node_size(spec: ClusterSpec) -> None:
    if not (spec.node_cpu or spec.node_memory):
        return
    from pybernetes.contracts import node_size  # imported late, to avoid loading `decimal`

    with _errors_as_invalid("--node-cpu", spec.node_cpu):
        node_size.cpu_milli(spec.node_cpu)
    with _errors_as_invalid("--node-memory", spec.node_memory):
        node_size.memory_kib(spec.node_memory)
    flag = "--node-cpu" if spec.node_cpu else "--node-memory"
    if spec.machine:
        raise ClusterError(
            f"{flag}: in a multi-machine cluster, each node is a whole machine; {flag} '' unsets it"
        )
    if not spec.nodes:
        raise ClusterError(
            f"{flag} does not apply to simulated nodes, whose size is set in --simulated-config;"
            f" {flag} '' unsets it"
        )


def validate_autoscaling(spec: ClusterSpec) -> None:
    """Raise ClusterError for an invalid setting of the node autoscaler."""
    with _errors_as_invalid("--scale-down-delay", spec.scale_down_delay):
        if spec.scale_down_delay_s < 0:
            raise ValueError("must not be negative")
    with _errors_as_invalid("--scale-down-threshold", spec.scale_down_threshold):
        if not 0 <= spec.scale_down_threshold <= 1:
            raise ValueError("must be 0 to 1")
    if not spec.max_nodes:
        return
    with _errors_as_invalid("--max-nodes", spec.max_nodes):
        for is_wrong, text in (
            (spec.machine, "a multi-machine cluster grows with `pybernetes join` on a new machine"),
            (spec.provider_id, "--provider-id identifies one node"),
            (spec.kind_nodes, "a kind cluster has the nodes of its config"),
            (not spec.nodes, "needs --nodes 1 or more; simulated groups have their own `max`"),
            (spec.max_nodes < spec.nodes, f"must be at least --nodes ({spec.nodes})"),
            (spec.max_nodes > NODES_MAX, f"must be at most {NODES_MAX}"),
        ):
            if is_wrong:
                raise ValueError(f"{text}; 0 turns autoscaling off")


def validate_release(spec: ClusterSpec) -> None:
    """Raise ClusterError for an unsupported Kubernetes version or feature gate."""
    with _errors_as_invalid("--kubernetes-version", spec.kubernetes_version):
        releases.minor_of(spec.kubernetes_version)
    with _errors_as_invalid("--feature-gates", spec.feature_gates):
        _ = spec.release


def _validate_choices(spec: ClusterSpec) -> None:
    for name, setting in SETTINGS.items():
        value = getattr(spec, name)
        if setting.choices and value not in setting.choices:
            supported = ", ".join(f'"{choice}"' for choice in setting.choices)
            raise ClusterError(
                f'{flag_of(name)}: Unsupported value: "{value}": supported values: {supported}'
            )
    with _errors_as_invalid("--accept-gap", spec.accept_gaps):
        gaps.require_known(gaps.split(spec.accept_gaps))


def _validate_cidrs(spec: ClusterSpec) -> None:
    with _errors_as_invalid("--service-cidr", spec.service_cidrs):
        if ":" in spec.service_cidr:
            raise ValueError("the first range must be IPv4, since pods have no IPv6")
        if spec.service_cidr_ipv6 and ipaddress.ip_network(spec.service_cidr_ipv6).version != 6:
            raise ValueError("the second range must be IPv6")
    for flag, cidr in (("--pod-cidr", spec.pod_cidr), ("--service-cidr", spec.service_cidr)):
        with _errors_as_invalid(flag, cidr):
            if ipaddress.IPv4Network(cidr).prefixlen != 16:
                raise ValueError("must be a /16")
    if spec.pod_cidr == spec.service_cidr:
        raise ClusterError("--service-cidr: Invalid value: must differ from --pod-cidr")
    host_cidr = spec.host_service_cidr
    if spec.has_private_cluster_ips and host_cidr in (spec.pod_cidr, "127.0.0.0/16"):
        raise ClusterError(
            f"--service-cidr: Invalid value: {spec.service_cidr!r}: without root, the host would"
            f" reach it at {host_cidr}, which is in use; choose another second byte"
        )


def _validate_api_access(spec: ClusterSpec) -> None:
    with _errors_as_invalid("--api-address", spec.api_address):
        if ipaddress.IPv4Address(spec.api_address).is_unspecified:
            raise ValueError("must be a specific address of this machine")
    with _errors_as_invalid("--api-port", spec.api_port):
        if not 1 <= spec.api_port <= names.PORT_MAX:
            raise ValueError(f"must be 1 to {names.PORT_MAX}")
    if not spec.context:
        raise ClusterError("--context: Required value")
    least = CERTIFICATE_LIFETIME_MIN_S
    most = CERTIFICATE_LIFETIME_MAX_S
    with _errors_as_invalid("--certificate-lifetime", spec.certificate_lifetime):
        if not least <= spec.certificate_lifetime_s <= most:
            raise ValueError(f"must be {least}s to {most // 3600}h")


def _validate_traffic(spec: ClusterSpec) -> None:
    for cidr in filter(None, spec.no_masquerade.split(",")):
        with _errors_as_invalid("--no-masquerade", cidr):
            ipaddress.IPv4Network(cidr.strip())
    if spec.no_masquerade and not spec.privileged:
        raise ClusterError("--no-masquerade needs root: rootless pods use the host's address")
    with _errors_as_invalid("--ingress", spec.ingress):
        ingress_ports.parse(spec.ingress)
    if spec.load_balancer_cidr:
        with _errors_as_invalid("--load-balancer-cidr", spec.load_balancer_cidr):
            ipaddress.IPv4Network(spec.load_balancer_cidr)


def _validate_backups(spec: ClusterSpec) -> None:
    with _errors_as_invalid("--backup-interval", spec.backup_interval):
        if spec.backup_interval_s < 1:
            raise ValueError("must be at least 1s")
    if spec.backup_keep < 1:
        raise ClusterError(f"--backup-keep: Invalid value: {spec.backup_keep}: must be at least 1")


def machine_name_problems(name: str) -> list[str]:
    """Return why a machine cannot have a name."""
    too_long = f"must be no more than {MACHINE_NAME_MAX} characters"
    if len(name) > MACHINE_NAME_MAX:
        return [too_long]
    return list(names.dns1123_subdomain_errors(name))


def _validate_tls_sans(spec: ClusterSpec) -> None:
    for name in filter(None, spec.tls_sans.split(",")):
        dns_name_problems = names.dns1123_subdomain_errors(name.removeprefix("*."))
        if dns_name_problems and not _is_ip(name):
            raise ClusterError(f"--tls-san: Invalid value: {name!r}: must be a DNS name or an IP")


def _validate_cloud_provider(spec: ClusterSpec) -> None:
    if spec.cloud_provider not in ("", "external"):
        raise ClusterError(
            f'--cloud-provider: Unsupported value: "{spec.cloud_provider}": supported values:'
            ' "external"'
        )
    if spec.provider_id and spec.nodes != 1:
        raise ClusterError("--provider-id identifies one node, so it needs --nodes 1")


def _validate_machine(spec: ClusterSpec) -> None:
    if not spec.machine:
        return
    if problems := machine_name_problems(spec.machine):
        raise ClusterError(f"--machine-name: Invalid value: {spec.machine!r}: {problems[0]}")
    for is_wrong, text in (
        (not spec.privileged, NOT_ROOTLESS),
        (spec.api_address.startswith("127."), "needs an address that other machines can reach"),
        (spec.stores > 1, ONE_MEMBER),
        (spec.has_simulated or bool(spec.kind_nodes), "cannot have simulated or kind nodes"),
    ):
        if is_wrong:
            raise ClusterError(f"a multi-machine cluster {text}")


def _is_ip(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return True

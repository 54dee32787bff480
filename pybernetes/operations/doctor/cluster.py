"""The checks of `pybernetes doctor` for a running cluster: its processes and its pod network."""

import asyncio
from collections.abc import Iterator, Mapping
from typing import Final

from pybernetes.client.kubeconfig import KubeconfigError
from pybernetes.cluster import control
from pybernetes.cluster.host_isolation import is_traced
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.linux import rootless_network
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.host_restrictions import USE_POD_NETWORK

from ..in_docker.container import DATA_DIR as CONTAINER_DATA_DIR
from ..inspection import status
from . import limits, pasting
from .checks import ERROR, OK, WARNING, Check
from .findings import NO_DNS
from .pods import SHOW_STATUS, PodError, run_probes

ACTIONS: Final = {
    "pod-to-pod": "reach another pod",
    "service": "reach a Service",
    "dns": "resolve a Service's name",
    "api": "reach the API server",
    "egress": "reach the outside address",
}
"""The action that a pod attempts, by check name."""
LIST_POLICIES: Final = "kubectl get networkpolicy -n kube-system"


def checks(
    spec: ClusterSpec,
    cluster_status: control.Status,
    outside: tuple[str, int] | None,
    host_fix: str,
) -> Iterator[Check]:
    """Yield the result of each check: first of the processes, then of a test pod's connections.

    `outside` is a host and port that a pod should reach. `host_fix` is the advice for a firewall or
    route that blocks pods; empty if none does.
    """
    supervisor = cluster_status["supervisor"]
    if problem := status.PROBLEMS.get(supervisor["state"]):
        severity = WARNING if supervisor["state"] == "outdated" else ERROR
        message = problem.format(pid=supervisor["pid"])
        fix = "pybernetes up"
        if supervisor["state"] == "unresponsive":
            fix = f"{_stop_command(spec, supervisor['pid'])} && {fix}"
        yield Check("cluster", severity, message, fix)
    elif missing := control.unready(spec, cluster_status):
        yield Check("cluster", ERROR, f"waiting for {', '.join(missing)}", SHOW_STATUS)
        return
    else:
        yield Check("cluster", OK, "all processes are ready")
    if spec.worker:
        yield Check("pod", WARNING, "not tested: a worker has no admin credentials")
    elif not spec.nodes or spec.runtime == "fake":
        yield Check("pod", WARNING, "not tested: no node runs containers")
    else:
        kubectl = pasting.kubectl_for(spec)
        for check in _check_from_pod(spec, {"egress": outside} if outside else {}, host_fix):
            yield check._replace(fix=pasting.with_kubectl(check.fix, kubectl))
        yield _check_connect(spec)


def _check_connect(spec: ClusterSpec) -> Check:
    """Report whether TCP through a Service behaves like a direct connection."""
    if restriction := limits.connect_restriction(spec):
        message = f"{restriction.cause}; the proxy also answers keepalives for a silent peer"
        return Check("connect", WARNING, message, restriction.fix)
    message = "a pod's connect() to a Service succeeds only if the Service's pod accepts"
    if not spec.privileged:  # no host can lift this limit, so it is no warning
        message += f"; {limits.EARLY_ACCEPT_ON_HOST}"
    return Check("connect", OK, message)


def _stop_command(spec: ClusterSpec, pid: int | None) -> str:
    """Return the command with which the user can end an unresponsive supervisor."""
    is_in_docker = str(spec.data_dir) == CONTAINER_DATA_DIR
    if is_in_docker:  # the container's PIDs mean nothing in the user's shell
        return "pybernetes down"
    return f"sudo kill -9 {pid}" if pasting.is_sudo() else f"kill -9 {pid}"


def _check_from_pod(
    spec: ClusterSpec, extra_targets: Mapping[str, tuple[str, int]], host_fix: str
) -> Iterator[Check]:
    """Run a test pod, and yield a check for its start and for each of the ACTIONS that it tries."""
    # A rootless cluster has a pod network if its set-up has not failed, or ptrace emulates one.
    has_network = spec.has_rootless_network and (
        not rootless_network.failure(spec.run) or is_traced()
    )
    has_dns = spec.privileged or has_network
    try:
        errors = asyncio.run(run_probes(spec, extra_targets, has_dns=has_dns))
    except PodError as error:
        yield Check("pod", ERROR, *error.args)  # the arguments are the message and the fix
        return
    except (ApiError, KubeconfigError, ClusterError) as error:
        yield Check("pod", ERROR, f"cannot run a pod: {error}", SHOW_STATUS)
        return
    yield Check("pod", OK, "pods start")
    for action, error_text in errors.items():
        if not error_text:
            yield Check(action, OK, f"a pod can {ACTIONS[action]}")
            continue
        fix = host_fix or f"{LIST_POLICIES}; {SHOW_STATUS}"
        if action == "egress" and not host_fix:
            fix = "check that this machine reaches the address, without an HTTP proxy"
        yield Check(action, ERROR, f"a pod cannot {ACTIONS[action]}: {error_text}", fix)
    if not has_dns:
        fix = "" if spec.has_rootless_network else USE_POD_NETWORK
        yield Check("dns", WARNING, NO_DNS, fix)

"""Runs the checks of `pybernetes doctor`, and prints their results."""

import asyncio
import json
import sys
from collections.abc import Iterator
from functools import partial

from pybernetes.cluster import hints
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.diagnosis.core.findings import printable
from pybernetes.services.nodeagent.runtime.choice import recorded_runtime
from pybernetes.services.nodeagent.runtime.detect import detect_runtime

from . import packages, pasting
from .checks import ERROR, OK, WARNING, Check


def run(spec: ClusterSpec | None, outside: tuple[str, int] | None, *, as_json: bool) -> int:
    """Print all checks; return 1 if one has failed, and else 0. Raises ClusterError.

    `outside` is the host and port of `--outside`, to which a test pod tries to connect.
    """
    checks = []
    # The commands that a check suggests must work when pasted.
    add_cluster_flag = partial(hints.for_cluster, directory=spec.data_dir if spec else None)
    for check in _run_checks(spec, outside):
        check = check._replace(
            message=add_cluster_flag(check.message),
            fix=pasting.with_program(add_cluster_flag(check.fix)),
        )
        checks.append(check)
        if not as_json:
            print(printable(f"{check.status:<9}{check.name:<12}{check.message}"), flush=True)
            if check.fix:
                print(printable(f"{'':<21}Fix: {check.fix}"))
    if as_json:
        print(json.dumps({"checks": [check._asdict() for check in checks]}))
    return int(any(check.status == ERROR for check in checks))


def _run_checks(spec: ClusterSpec | None, outside: tuple[str, int] | None) -> Iterator[Check]:
    package_checks = packages.checks()
    # After an error nothing else can be checked, because the modules that are imported below need
    # those packages.
    if package_checks[0].status == ERROR:
        yield from package_checks
        return
    if sys.platform != "linux":
        yield from (*package_checks, _check_runtime_without_linux())
        message = "not tested: pods run only in Docker, whose base image may need a download"
        yield Check("pod", WARNING, message, "pybernetes up --in-docker && pybernetes doctor")
        return
    from ..inspection import status
    from . import host

    cluster_status = status.observe(spec) if spec else None
    if outside and not cluster_status:
        raise ClusterError("--outside needs a running cluster; start one with `pybernetes up`")
    host_checks = [
        *package_checks,
        _check_runtime(spec),
        *host.checks(spec, is_up=cluster_status is not None),
    ]
    yield from host_checks
    if spec and cluster_status:
        from . import cluster

        # If a pod's network check fails, a firewall or route problem of the host is the likely
        # cause.
        fixes = (check.fix for check in host_checks if check.name in ("firewall", "routes"))
        host_fix = next(filter(None, fixes), "")
        yield from cluster.checks(spec, cluster_status, outside, host_fix)
        return
    from . import trial

    if commands := hints.for_running_clusters("doctor"):
        yield Check("cluster", OK, f"to test a running one, run {' or '.join(commands)}")
    else:
        yield Check("cluster", OK, "none is running, so the pod network was not tested")
    yield trial.check_pod(spec)


def _check_runtime(spec: ClusterSpec | None) -> Check:
    """Report which container runtime is used; fail if that is Docker, and it is unusable.

    For `--runtime auto`, an existing cluster has recorded its choice.
    """
    requested_runtime = spec.runtime if spec else "auto"
    if requested_runtime not in ("auto", "docker"):
        return Check("runtime", OK, f"{requested_runtime}: the cluster was started with it")
    recorded = recorded_runtime(spec.image_store) if spec and requested_runtime == "auto" else None
    if recorded and recorded.runtime != "docker":
        return Check("runtime", OK, f"{recorded.runtime}: {recorded.reason}")
    detected = asyncio.run(detect_runtime())
    needs_docker = recorded or requested_runtime == "docker"  # here, `recorded` can only be Docker
    if needs_docker and detected.runtime != "docker":
        fix = "start or repair Docker, or run: pybernetes down && pybernetes up --runtime process"
        return Check("runtime", ERROR, f"the cluster uses Docker, but {detected.reason}", fix)
    return Check("runtime", OK, f"{detected.runtime}: {detected.reason}")


def _check_runtime_without_linux() -> Check:
    if asyncio.run(detect_runtime()).engine_answered:
        return Check("runtime", OK, "Docker responds; use `pybernetes up --in-docker`")
    cause = f"no Docker engine responds, so on {sys.platform} only `--runtime fake` works"
    return Check("runtime", WARNING, cause, "start Docker, then run `pybernetes up --in-docker`")

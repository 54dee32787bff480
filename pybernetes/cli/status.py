"""The command `pybernetes status`."""

import argparse
import sys
from dataclasses import asdict

import orjson

from pybernetes.cluster import backup_history, control, hints, plan
from pybernetes.cluster.pki import phases, renewal, rotation_state
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.operations.inspection import status
from pybernetes.operations.machines import local

from .arguments import (
    Commands,
    existing_cluster,
    require_control_plane,
    run_async,
    running_clusters_hint,
)


def add_command(commands: Commands) -> None:
    help = "Show the state of a cluster's processes."
    add = commands.add_for_cluster("status", _status, help).add_argument
    add("-v", "--verbose", action="store_true", help="also show controllers and proxy routes")
    add("--json", action="store_true", help="print JSON")


def _format_release(spec: ClusterSpec) -> list[str]:
    """Return the lines that say which Kubernetes the cluster behaves like, and how strictly."""
    gates = f" ({spec.feature_gates})" if spec.feature_gates else ""
    return [
        f"Kubernetes:   {spec.kubernetes_version}{gates}",
        f"Strict:       {'yes' if spec.strict else 'no'}",
    ]


def _status(arguments: argparse.Namespace) -> int:
    """Print the status. Return 1 if the cluster is down or, without --json, not healthy."""
    spec = existing_cluster(arguments)
    cluster_status = status.observe(spec)
    if cluster_status is None:
        print("The cluster is down.")
        if hint := running_clusters_hint(arguments, ["status"]):
            print(hint.lstrip(), file=sys.stderr)
        local.require_member(spec)
        return 1
    faults = status.describe_faults(spec)
    is_unready = bool(faults or control.unready(spec, cluster_status))
    cluster_status = status.with_faults(spec, cluster_status)
    key_rotation = rotation_state.load(spec)
    backups = backup_history.read(spec)
    certificate_expiry = renewal.expiry(spec)
    urls = status.urls(spec)
    verbose_reports = {}
    machine_listing = {}
    # A worker machine runs no control plane, and so has no gRPC API.
    grpc_access = {} if spec.worker else plan.grpc_access(spec)
    if arguments.verbose:
        from pybernetes.operations.inspection import details

        verbose_reports = details.observe(require_control_plane(spec))
    if spec.machine:
        from pybernetes.operations.machines import listing

        machine_listing = run_async(listing.observe(spec))
    if arguments.json:
        document = {
            **cluster_status,
            "certificates": certificate_expiry,
            "grpc": grpc_access,
            "transport": spec.transport,
            "urls": urls,
            "host_address": spec.gateway_ip,
            "backup": asdict(backups),
            "rotation": phases.summary(key_rotation),
            "kubernetes_version": spec.kubernetes_version,
            "feature_gates": spec.feature_gates,
            "strict": spec.strict,
            **machine_listing,
            **verbose_reports,
        }
        print(orjson.dumps(document).decode())
        return 0
    lines = [
        *faults,
        status.format_status(cluster_status),
        renewal.format_expiry(certificate_expiry),
    ]
    if rotation_line := phases.describe(key_rotation):
        lines.append(rotation_line)
    lines += _format_release(spec)
    if not spec.worker:
        lines += backup_history.format_history(spec, backups)
    lines += status.format_grpc(grpc_access).splitlines()
    lines += status.format_urls(urls)
    if machine_listing:
        lines += ["", *listing.lines(machine_listing)]
    print(hints.for_cluster("\n".join(lines), spec.data_dir))
    if arguments.verbose:
        print(details.format_details(verbose_reports))
    has_errors = any("error" in report for report in verbose_reports.values())
    is_degraded = has_errors or (machine_listing and not listing.is_healthy(machine_listing))
    if is_unready or renewal.has_expired(certificate_expiry) or is_degraded:
        return 1
    return 0

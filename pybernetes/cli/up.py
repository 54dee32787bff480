"""The flags and the output of `pybernetes up`."""

import argparse
import shlex
import sys
import time
from typing import Any

from pybernetes.cluster import data_dirs, hints, networks, platforms, run_dir
from pybernetes.cluster.spec import (
    AUTOSCALING,
    BACKUP_SCHEDULE,
    CONTAINERD,
    ISOLATED,
    LOOPBACK,
    NODE_SIZE,
    RELEASE,
    ClusterError,
    ClusterSpec,
    load,
    with_split_ranges,
)
from pybernetes.machinery import releases
from pybernetes.operations import external_etcd
from pybernetes.operations.doctor import pasting, startup
from pybernetes.operations.machines import local
from pybernetes.operations.up import bring_up, flag_of

from .arguments import (
    Add,
    Commands,
    CommaSeparated,
    absolute_path,
    add_docker_login,
    add_timeout,
    data_dir,
)
from .backup import add_schedule_flags

SPEC_FIELDS = (
    "stores",
    "nodes",
    "runtime",
    "cri_socket",
    "images",
    "api_address",
    "api_port",
    "pod_cidr",
    "service_cidr",
    "scheduler_config",
    "simulated_nodes",
    "simulated_config",
    "certificate_lifetime",
    "transport",
    "context",
    "no_masquerade",
    "rootless_network",
    "load_balancer",
    "load_balancer_cidr",
    "ingress",
    "vxlan",
    "tls_sans",
    "etcd_servers",
    "cloud_provider",
    "provider_id",
    "controllers",
    *NODE_SIZE,
    *BACKUP_SCHEDULE,
    "apiserver_workers",
    "docker_login",
    *AUTOSCALING,
    *RELEASE,
)

IS_UP = "The cluster is up"
FULL = {"rootless_network": ISOLATED, "images": "always"}
"""The fields that --full sets."""

CONTROL_PLANE_ONLY = (
    "stores",
    "api_port",
    "scheduler_config",
    "certificate_lifetime",
    "context",
    "ingress",
    "tls_sans",
    "etcd_servers",
    "controllers",
    "apiserver_workers",
    *BACKUP_SCHEDULE,
)


def add_command(commands: Commands) -> None:
    up = commands.add_for_cluster(
        "up", _up, "Create or start a cluster and wait until it is ready."
    )
    up.usage = "%(prog)s [FLAGS]"
    up.examples = (
        "pybernetes up --full",
        "pybernetes up --name test --nodes 3 --kubernetes-version 1.34",
    )
    _add_common_flags(up.add_argument)
    add_timeout(up)
    for title, add_flags in (
        ("pods and images", _add_pod_flags),
        ("nodes and autoscaling", _add_node_flags),
        ("network", _add_network_flags),
        ("control plane", _add_control_plane_flags),
        ("store and backups", _add_store_flags),
        ("several machines", _add_machine_flags),
        ("other", _add_other_flags),
    ):
        add_flags(up.add_argument_group(title).add_argument)


def _add_common_flags(add: Add) -> None:
    help = (
        "run pods as Kubernetes does, each on its image and in its own network with cluster DNS;"
        " short for --images always --rootless-network isolated"
    )
    add("--full", action="store_true", help=help)
    help = "number of nodes; can change while the cluster runs (default 1)"
    add("--nodes", metavar="N", type=int, help=help)
    help = (
        f"Kubernetes version whose API to emulate, {releases.SUPPORTED} or latest; can be raised"
        f" after `down`, but not lowered (default {releases.DEFAULT.name})"
    )
    add("--kubernetes-version", metavar="VERSION", help=help)
    help = (
        "create the cluster in one privileged Docker container, which needs no root; later"
        " commands remember it"
    )
    add("--in-docker", action="store_true", help=help)
    help = (
        "create the cluster as a copy of the one that `save` wrote to this file or s3://BUCKET/KEY,"
        " and wait for its pods"
    )
    add("--from", dest="archive", metavar="FILE", help=help)


def _add_pod_flags(add: Add) -> None:
    help = "container runtime: auto (default), process, docker, cri, or fake (runs no containers)"
    add("--runtime", metavar="NAME", help=help)
    help = (
        "whether the process runtime uses images: always, never (run the host's programs), or auto"
        " (if the image is loaded or the host lacks the command; default)"
    )
    add("--images", metavar="MODE", help=help)
    add_docker_login(add)
    help = f"CRI endpoint for --runtime cri (default {CONTAINERD})"
    add("--cri-socket", metavar="URL", help=help)
    help = (
        "with --in-docker: base image with Python and pip; '' unsets it (default python:3.11-slim)"
    )
    add("--base-image", metavar="IMAGE", help=help)


def _add_node_flags(add: Add) -> None:
    help = (
        "CPU capacity of each node, such as 2 or 500m; can change while the cluster runs; ''"
        " unsets it (default: the machine's)"
    )
    add("--node-cpu", metavar="QUANTITY", help=help)
    help = (
        "memory capacity of each node, such as 4Gi; can change while the cluster runs; '' unsets"
        " it (default: the machine's)"
    )
    add("--node-memory", metavar="QUANTITY", help=help)
    help = "add nodes for Pending pods, up to N in all, and remove unneeded ones; 0 turns it off"
    add("--max-nodes", metavar="N", type=int, help=help)
    help = "how long an added node must be unneeded before it is removed (default 10m)"
    add("--scale-down-delay", metavar="DURATION", help=help)
    help = "keep a node while pods request this share of its CPU, memory or devices (default 0.5)"
    add("--scale-down-threshold", metavar="SHARE", type=float, help=help)
    help = "number of simulated nodes, which run no containers"
    add("--simulated-nodes", metavar="N", type=int, help=help)
    help = "YAML settings for simulated nodes and pods"
    add("--simulated-config", metavar="FILE", type=absolute_path, help=help)


def _add_network_flags(add: Add) -> None:
    help = (
        "built-in Ingress and Gateway API controller: auto (on 127.0.0.1 at ports 80 and 443, or"
        " free ones; default), two other ports such as 8080,8443, or off"
    )
    add("--ingress", metavar="MODE", help=help)
    help = "give Services of type LoadBalancer an address (default: on)"
    add("--load-balancer", action=argparse.BooleanOptionalAction, help=help)
    help = (
        "range of LoadBalancer addresses, such as one that the LAN routes to this machine; ''"
        " unsets it (default: the last /20 of the Service range)"
    )
    add("--load-balancer-cidr", metavar="CIDR", help=help)
    help = (
        "network of pods without root: host (shared with this machine; default) or isolated (one"
        " for each pod, with cluster DNS, as root clusters always have)"
    )
    add("--rootless-network", metavar="MODE", help=help)
    add("--pod-cidr", metavar="CIDR", help="pod IP range, a /16 (default: a free range)")
    help = "Service cluster IP range, a /16 (default: a free range); IPV4,IPV6 for dual-stack"
    add("--service-cidr", metavar="CIDR", help=help)
    help = (
        "network that sees pod IPs instead of this machine's address, and must route them back;"
        " repeatable; '' unsets it"
    )
    add("--no-masquerade", metavar="CIDR", action=CommaSeparated, help=help)


def _add_control_plane_flags(add: Add) -> None:
    help = "API server address; set it so other hosts can join the cluster"
    add("--api-address", metavar="IP", help=help)
    help = "API server port (default 6443, or a free port)"
    add("--api-port", metavar="PORT", type=int, help=help)
    help = "extra name or IP in the API server's certificate; repeatable; '' unsets it"
    add("--tls-san", dest="tls_sans", metavar="NAME", action=CommaSeparated, help=help)
    help = "kubeconfig context name (default pybernetes, or pybernetes-NAME)"
    add("--context", metavar="NAME", help=help)
    help = "certificate validity, such as 24h or 5m; renewal is automatic (default 8760h)"
    add("--certificate-lifetime", metavar="DURATION", help=help)
    help = "feature gates of the API, as NAME=true or NAME=false; repeatable; '' unsets them"
    add("--feature-gates", metavar="LIST", action=CommaSeparated, help=help)
    help = "controllers to run: '*' enables all (default), 'foo' enables foo, '-foo' disables foo"
    add("--controllers", metavar="LIST", action=CommaSeparated, help=help)
    help = "KubeSchedulerConfiguration; '' unsets it"
    add("--scheduler-config", metavar="FILE", type=absolute_path, help=help)
    help = (
        "API server processes behind its port (default 0: one, but half of the CPUs, at most 4,"
        " with several machines or at least 1000 --simulated-nodes)"
    )
    add("--apiserver-workers", metavar="N", type=int, help=help)
    help = (
        "the services' gRPC implementation: grpcio, or the faster built-in h2"
        " (default grpcio; h2 on macOS and with simulated nodes)"
    )
    add("--transport", metavar="NAME", help=help)


def _add_store_flags(add: Add) -> None:
    help = "number of store (etcd) members: 1, 3 or 5 (default 1)"
    add("--stores", metavar="N", type=int, help=help)
    add_schedule_flags(add)
    help = "comma-separated URLs of an etcd cluster to use instead of the built-in store"
    add("--etcd-servers", metavar="URLS", action=CommaSeparated, help=help)
    for name, flag in external_etcd.FLAGS.items():
        help = f"{external_etcd.HELP[name]}; it is copied into the data directory"
        add(flag, dest=name, metavar="FILE", type=data_dirs.resolve, help=help)


def _add_machine_flags(add: Add) -> None:
    help = (
        "let machines join; implies --images always and Kubernetes' node timeouts, and"
        " --api-address defaults to this machine's address"
    )
    add("--multi-machine", action="store_true", help=help)
    help = "with --multi-machine: name of this machine and its Node (default: the host name)"
    add("--machine-name", metavar="NAME", help=help)
    help = (
        "when pod traffic between machines uses VXLAN: auto (across routers; default), or always"
        " (for networks that drop packets from pod IPs, as most clouds do)"
    )
    add("--vxlan", metavar="MODE", help=help)
    help = "external: a cloud controller manager initializes nodes and provides load balancers"
    add("--cloud-provider", metavar="NAME", help=help)
    add("--provider-id", metavar="ID", help="spec.providerID of the Node")


def _add_other_flags(add: Add) -> None:
    add("--owner", metavar="PID", type=int, help="stop the cluster when this process exits")
    help = (
        "shrink nodes even below their pods' requests; restart this machine's services even if the"
        " store loses its quorum meanwhile"
    )
    add("--force", action="store_true", help=help)


def _machine_fields(arguments: argparse.Namespace, saved: ClusterSpec | None) -> dict[str, Any]:
    """Return the defaults of a cluster that becomes a multi-machine one. Raises ClusterError."""
    name = arguments.machine_name
    current = saved.node_name(1) if saved else None
    if name is not None and current not in (None, name):
        raise ClusterError(
            f"--machine-name: this machine's Node is {current}; it cannot be renamed"
        )
    if saved and saved.worker:
        for field in CONTROL_PLANE_ONLY:
            if getattr(arguments, field) is not None:
                raise ClusterError(f"{flag_of(field)} has no effect on a worker")
    if saved and saved.machine:
        return {}
    if not arguments.multi_machine:
        if name is not None:
            raise ClusterError("--machine-name needs --multi-machine")
        return {}
    platforms.require_linux("--multi-machine")
    fields = {"machine": current or name or local.default_name(), "images": "always"}
    if arguments.api_address is None and (saved is None or saved.api_address == LOOPBACK):
        fields["api_address"] = networks.default_address()
    return fields


def _up(arguments: argparse.Namespace) -> int:
    started_s = time.monotonic()
    if arguments.base_image is not None:
        raise ClusterError("--base-image needs --in-docker")
    overrides = {name: getattr(arguments, name) for name in SPEC_FIELDS}
    overrides = {name: value for name, value in overrides.items() if value is not None}
    for field, value in FULL.items() if arguments.full else ():
        if overrides.setdefault(field, value) != value:
            raise ClusterError(
                f"--full cannot be combined with {flag_of(field)} {overrides[field]}"
            )
    name = "" if arguments.name == data_dirs.DEFAULT else arguments.name or ""
    directory = data_dir(arguments)
    before = load(directory)
    overrides = {**_machine_fields(arguments, before), **with_split_ranges(overrides)}
    etcd_files = {name: path for name in external_etcd.FLAGS if (path := getattr(arguments, name))}
    try:
        if arguments.archive is None:
            timeout_s = arguments.timeout
            owner = arguments.owner
            spec = bring_up(
                directory, name, overrides, timeout_s, owner, etcd_files, force=arguments.force
            )
        elif arguments.multi_machine or arguments.etcd_servers or etcd_files:
            raise ClusterError("--from cannot be combined with --multi-machine or --etcd-servers")
        else:
            platforms.require_linux("--from")
            from .copies import start_copy

            spec = start_copy(directory, name, overrides, arguments)
    except KeyboardInterrupt:
        saved = load(directory)
        if saved is not None and run_dir.locked_by(saved.run) is not None:
            note = "\nThe cluster is still starting; stop it with `pybernetes down`."
            print(hints.for_cluster(note, directory), file=sys.stderr)
        raise
    if before and before.images != spec.images == "always":
        from pybernetes.operations.host_programs import warn_about_missing_images

        warn_about_missing_images(spec, before.images)
    for note in startup.notes(spec):
        print(pasting.with_program(hints.for_cluster(note, directory)))
    if spec.node_cpu or spec.node_memory:
        from pybernetes.operations import node_sizes

        for warning in node_sizes.warnings(spec):
            print(warning)
    if spec.worker:
        print(f"The worker {spec.machine} is up ({time.monotonic() - started_s:.2f} s).")
        return 0
    announce(spec, started_s)
    if arguments.multi_machine:
        note = "To add a machine: pybernetes token create [--control-plane]"
        print(hints.for_cluster(note, directory))
    return 0


def announce(spec: ClusterSpec, started_s: float) -> None:
    """Print that the cluster is up, and how to use it."""
    print(f"{IS_UP} ({time.monotonic() - started_s:.2f} s). Use it with:\n")
    print(f"  export KUBECONFIG={shlex.quote(str(spec.kubeconfig))}\n  kubectl get nodes\n")

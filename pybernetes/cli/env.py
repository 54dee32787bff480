"""The command `pybernetes env`."""

import argparse
import shlex

from pybernetes.cluster import plan

from .arguments import Commands, existing_cluster, require_control_plane


def add_command(commands: Commands) -> None:
    help = "Print shell exports for kubectl and gRPC clients."
    add = commands.add_for_cluster("env", _env, help).add_argument
    add("--store", action="store_true", help="print those for etcdctl and snapshots")


def _env(arguments: argparse.Namespace) -> int:
    """Print the variables for kubectl, client libraries and gRPC clients.

    envtest's USE_EXISTING_CLUSTER is left out. It would outlive the shell's use of this cluster,
    and turn later suites on whichever cluster KUBECONFIG then names.
    """
    spec = require_control_plane(existing_cluster(arguments))
    variables = {"KUBECONFIG": str(spec.kubeconfig)}
    for name, value in plan.grpc_access(spec).items():
        variables[f"PYBERNETES_GRPC_{name.upper()}"] = value
    if arguments.store:
        variables = plan.store_environment(spec)
    for name, value in variables.items():
        print(f"export {name}={shlex.quote(value)}")
    return 0

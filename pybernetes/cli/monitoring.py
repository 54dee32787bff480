"""The command `pybernetes monitoring`."""

import argparse
import shlex
from typing import Final

from pybernetes.cluster import data_dirs, plan
from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.names import PORT_MAX

from .arguments import Commands, running_control_plane

GRAFANA_PORT: Final = 3_000


def add_command(commands: Commands) -> None:
    help = "Configure Prometheus and Grafana."
    add = commands.add_for_cluster("monitoring", _monitoring, help).add_argument
    add("directory", metavar="DIR", help="output: configuration, token, alerts and dashboards")
    add(
        "--prometheus-port",
        type=int,
        default=9090,
        metavar="PORT",
        help="where Prometheus listens, and Grafana finds it (default 9090)",
    )


def _monitoring(arguments: argparse.Namespace) -> int:
    """Write the configuration and credentials to DIR, and print how to start both programs."""
    import asyncio

    from pybernetes.client.kubeconfig import KubeconfigError
    from pybernetes.operations.monitoring import account, configuration
    from pybernetes.operations.monitoring.configuration import CA, TOKEN
    from pybernetes.operations.monitoring.directory import Directory, check_path

    spec = running_control_plane(arguments)
    port = arguments.prometheus_port
    if not 0 < port <= PORT_MAX:
        raise ClusterError(f"--prometheus-port: Invalid value: {port}: must be 1 to {PORT_MAX}")
    if not arguments.directory:
        raise ClusterError("DIR: Required value")
    path = data_dirs.resolve(arguments.directory)
    check_path(path)
    is_default = spec.data_dir == data_dirs.resolve("~/.pybernetes")
    cluster_flag = "" if is_default else f"--data-dir={shlex.quote(str(spec.data_dir))}"
    apiserver = plan.scrape_targets(spec)[0]
    files = configuration.files(path, apiserver, port, cluster_flag)
    directory = Directory(path)
    directory.check([*files, CA, TOKEN])
    try:
        token, expiry = asyncio.run(account.issue_token(spec.kubeconfig))
    except (ApiError, KubeconfigError) as error:
        raise ClusterError(f"cannot create credentials for Prometheus: {error}") from error
    files |= {CA: (spec.pki / CA).read_bytes(), TOKEN: token.encode()}
    edited = directory.write(files, private=TOKEN)
    lines = [
        f"Wrote the configuration of Prometheus and Grafana to {path}",
        *(f"Kept {name}, which you edited. Delete it to get a new one." for name in edited),
        "",
        f"Start Prometheus, at http://{LOOPBACK}:{port}:",
        f"  {configuration.prometheus_command(path, port)}",
        f"Start Grafana, at http://{LOOPBACK}:{GRAFANA_PORT} (user admin, password admin):",
        f"  {configuration.grafana_command(path)}",
        "",
        f"The token can only read metrics, until {expiry}. To revoke it:",
        f"  kubectl -n {account.NAMESPACE} delete serviceaccount {account.NAME}",
    ]
    print(*lines, sep="\n")
    return 0

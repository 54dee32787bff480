"""The command `pybernetes list`."""

import argparse

import orjson

from pybernetes.cluster import data_dirs
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.operations.table import table

from .arguments import Commands


def add_command(commands: Commands) -> None:
    help = "List all clusters."
    parser = commands.add("list", _list, help)
    parser.add_argument("--json", action="store_true", help="print JSON")


def _list(arguments: argparse.Namespace) -> int:
    rows = [
        {
            "name": cluster.name,
            "state": _state_of(cluster),
            "nodes": cluster.spec.nodes if cluster.spec else 0,
            "simulated_nodes": cluster.spec.simulated_nodes if cluster.spec else None,
            "api": _api_of(cluster.spec),
            "data_dir": str(cluster.directory),
            "strict": bool(cluster.spec and cluster.spec.strict),
        }
        for cluster in data_dirs.find_all()
    ]
    if arguments.json:
        print(orjson.dumps(rows).decode())
        return 0
    lines = []
    for row in rows:
        # For example, "2+100" means 2 real nodes and 100 simulated ones.
        nodes = "+".join(str(count) for count in (row["nodes"], row["simulated_nodes"]) if count)
        cells = (row["name"], row["state"], nodes or "0", row["api"], row["data_dir"])
        lines.append([str(cell or "-") for cell in cells])
    print(*table(("NAME", "STATE", "NODES", "API", "DATA DIRECTORY"), lines), sep="\n")
    return 0


def _state_of(cluster: data_dirs.Found) -> str:
    """Return `up`, `down`, `damaged`, `orphaned` or `unsupervised`.

    A cluster is unsupervised if its supervisor is dead while the services, or their Docker
    container, still run.
    """
    if cluster.supervisor or not data_dirs.is_in_docker(cluster.directory):
        return cluster.state
    from pybernetes.operations.in_docker import container

    return "unsupervised" if container.of(cluster.directory).is_running() else "down"


def _api_of(spec: ClusterSpec | None) -> str:
    """Return the API server's address; "" if the spec is unreadable or is a worker machine's."""
    return f"{spec.api_address}:{spec.api_port}" if spec and not spec.worker else ""

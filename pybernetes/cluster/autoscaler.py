"""The entry point of the node autoscaler's process.

It gives the autoscaler its providers. A provider adds and removes the nodes of some node groups:
real nodes with `--max-nodes`, or simulated ones.
"""

from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from pybernetes.api.core_v1 import Node
from pybernetes.client.informer import Informer
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.run import run
from pybernetes.services.nodeagent.simulated.provider import SimulatedNodes
from pybernetes.services.scheduler.autoscaler.app import Config, start
from pybernetes.services.scheduler.autoscaler.loop import Provider

from .added_nodes import Agents, RealNodes, Supervised
from .spec import ClusterError, ClusterSpec, load


def main() -> int:
    """Run until SIGTERM, in the cluster's data directory; return the exit code."""
    spec = load(Path.cwd())
    if spec is None:
        raise ClusterError(f"there is no cluster in {Path.cwd()}")
    # `start` supplies the remaining arguments of `providers`.
    make_providers = partial(providers, spec, Supervised(spec))
    return run("pybernetes-autoscaler", Config, partial(start, make_providers))


def providers(
    spec: ClusterSpec,
    agents: Agents,
    config: Config,
    client: ObjectsClient,
    nodes: Informer[Node],
    wake: Callable[[], None],
) -> Iterator[Provider]:
    """Yield the providers, real nodes first. Raises ConfigError."""
    if spec.max_nodes:
        yield RealNodes(spec, config.min_nodes, agents, client, nodes, wake)
    if spec.scales_simulated:
        yield SimulatedNodes(
            Path(spec.simulated_config), spec.simulated_nodes, client, nodes, wake, config.release
        )

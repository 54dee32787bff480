"""Flags of pybernetes-simulated-nodes."""

from pathlib import Path

from pybernetes.component.config import option
from pybernetes.component.options import ComponentOptions
from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class Config(ComponentOptions):
    """Simulated nodes, which report pods as running but start no containers."""

    nodes: int | None = option(None, "number of nodes in addition to those in --config")
    config: Path | None = option(None, "YAML file with node groups and pod behavior")
    listen: str = option("127.0.0.1:10251", "gRPC address of the agent for all simulated nodes")
    node_faults: Path | None = option(None, "directory with the faults of `pybernetes node`")

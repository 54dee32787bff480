"""Names the ConfigMap whose rules say how the simulated pods of its namespace behave.

Pods are simulated on the node agent's fake runtime, which starts no real containers.
"""

from typing import Final

CONFIG_MAP: Final = "simulated.pybernetes.io"
KEY: Final = "pods"
"""The ConfigMap's only key; its value is a YAML list of rules."""

"""Names the ConfigMap whose rules say how the simulated pods of its namespace behave.

Only the fake runtime follows these rules.
"""

from typing import Final

CONFIG_MAP: Final = "simulated.pybernetes.io"
KEY: Final = "pods"
"""The ConfigMap's only key; its value is a YAML list of rules."""

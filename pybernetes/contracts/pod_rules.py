"""Where a namespace keeps the rules for its pods on the fake runtime."""

from typing import Final

CONFIG_MAP: Final = "simulated.pybernetes.io"
KEY: Final = "pods"
"""The ConfigMap's only key; its value is a YAML list of rules."""

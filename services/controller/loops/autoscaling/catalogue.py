"""The controllers of this package, by name."""

from ..parts import Loops
from . import horizontal, vertical

LOOPS: Loops = {
    horizontal.NAME: horizontal.horizontal_pod_autoscalers,
    vertical.NAME: vertical.vertical_pod_autoscalers,
}

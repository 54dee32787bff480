"""The controllers of this package, by name."""

from ..parts import ControllerFactories
from . import horizontal, vertical

LOOPS: ControllerFactories = {
    horizontal.NAME: horizontal.horizontal_pod_autoscalers,
    vertical.NAME: vertical.vertical_pod_autoscalers,
}

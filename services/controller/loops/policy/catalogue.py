"""The controllers of this package, by name."""

from ..parts import ControllerFactories
from .disruption import disruption_budgets
from .quotas import resource_quotas
from .roles import aggregated_roles

LOOPS: ControllerFactories = {
    "disruption": disruption_budgets,
    "resourcequota": resource_quotas,
    "clusterrole-aggregation": aggregated_roles,
}

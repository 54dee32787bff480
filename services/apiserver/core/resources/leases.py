"""coordination.k8s.io/v1 Lease.

Source: Kubernetes pkg/registry/coordination/lease, pkg/apis/coordination/validation.
"""

from typing import Final

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Strategy
from ..rules import checks
from ..rules.checks import Causes

_STRATEGIES: Final = ("OldestEmulationVersion",)
"""The built-in values of spec.strategy, which says how a leader is elected."""


class Leases(Strategy):
    """The API server's rules for storing, validating and listing Leases."""

    allows_unqualified_finalizers = True
    skips_schema_validation = True
    creates_on_update = True
    needs_resource_version = True
    columns = (cols.NAME, cols.at("Holder", "spec.holderIdentity"), cols.AGE)

    def validate(self, obj: Json) -> Causes:
        """Validate leaseDurationSeconds, leaseTransitions, strategy and preferredHolder."""
        spec = trees.dict_at(obj, "spec")
        duration = spec.get("leaseDurationSeconds")
        strategy = spec.get("strategy")
        if duration is not None and duration <= 0:
            yield checks.invalid("spec.leaseDurationSeconds", duration, "must be greater than 0")
        yield from checks.at_least("spec.leaseTransitions", spec.get("leaseTransitions"), 0)
        if strategy is not None:
            field = "spec.strategy.strategy"  # as Kubernetes spells the path
            if "/" in strategy:  # a custom strategy, such as example.com/newest
                yield from checks.named(field, strategy, names.qualified_name_errors)
            elif strategy not in _STRATEGIES:
                yield checks.not_supported(field, strategy, _STRATEGIES)
        if spec.get("preferredHolder") and not strategy:
            detail = "may only be specified if `strategy` is defined"
            yield checks.forbidden("spec.preferredHolder", detail)

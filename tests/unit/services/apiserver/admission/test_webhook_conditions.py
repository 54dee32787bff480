"""The matchConditions of admission webhooks."""

import pytest

from pybernetes.machinery.errors import Forbidden
from pybernetes.services.apiserver.admission.webhook_conditions import Conditions
from pybernetes.services.apiserver.auth.authz import Authorizers
from tests.support.admission import admission_attributes

CHECK = "authorizer.path('/a').check('get').allowed()"


async def are_met(checks: int, failure_policy: str) -> bool:
    """Evaluate a true condition that makes a number of authorizer checks."""
    condition = {"name": "a", "expression": " && ".join([CHECK] * checks)}
    conditions = Conditions({"matchConditions": [condition], "failurePolicy": failure_policy})
    request = {"object": {}, "oldObject": None}
    return await conditions.are_met(request, admission_attributes("ConfigMap"), Authorizers(()))


async def test_a_condition_over_the_cost_limit_follows_the_failure_policy() -> None:
    assert await are_met(2, "Fail")
    assert not await are_met(3, "Ignore")
    with pytest.raises(Forbidden, match="cost limit exceeded"):
        await are_met(3, "Fail")

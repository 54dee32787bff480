"""Records the day on which each legacy token Secret was last used, for later cleanup.

Source: Kubernetes pkg/serviceaccount/legacy.go, pkg/controlplane/controller/legacytokentracking.
"""

from datetime import timedelta

from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.machinery import well_known
from pybernetes.machinery.errors import ApiError, Unauthorized
from pybernetes.machinery.resource import Json

from ..core import trees
from ..core.served_resources import ServedResources
from ..writing.registry import Registry

TRACKING = "kube-apiserver-legacy-service-account-token-tracking"
"""The ConfigMap that records since when token use has been tracked."""

log = get_logger("tokens")


class TokenUses:
    """Labels legacy token Secrets with their last-used date."""

    def __init__(self, resources: ServedResources, registry: Registry, clock: Clock) -> None:
        self._secrets = resources.find("", "v1", "secrets")
        self._registry = registry
        self._clock = clock

    async def record_use(self, secret: Json, account: str) -> None:
        """Record a token's use. Raises Unauthorized if it has been marked as invalid."""
        if trees.text_at(secret, "type") != well_known.SERVICE_ACCOUNT_SECRET:
            return
        labels = trees.labels_of(secret)
        today = self._clock.now().date()
        namespace = trees.namespace_of(secret)
        name = trees.name_of(secret)
        # Tomorrow counts too, since the clock of another API server may be ahead.
        current_dates = (str(today), str(today + timedelta(days=1)))
        if labels.get(well_known.TOKEN_LAST_USED) not in current_dates:
            try:
                await self._registry.modify(
                    self._secrets,
                    namespace,
                    name,
                    lambda stored: _with_last_used(stored, str(today)),
                )
            except ApiError as error:  # retried on the next use
                log.warning("cannot record the use of a token", secret=name, why=error.message)
        if labels.get(well_known.TOKEN_INVALID_SINCE):
            raise Unauthorized(
                f"the token in secret {namespace}/{name} for service account {namespace}/{account} "
                "has been marked invalid. Use tokens from the TokenRequest API or manually created "
                f"secret-based tokens, or remove the '{well_known.TOKEN_INVALID_SINCE}' label from "
                "the secret to temporarily allow use of this token"
            )


def _with_last_used(secret: Json, today: str) -> Json:
    labels = {**trees.labels_of(secret), well_known.TOKEN_LAST_USED: today}
    return {**secret, "metadata": {**secret["metadata"], "labels": labels}}

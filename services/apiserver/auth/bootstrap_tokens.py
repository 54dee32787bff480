"""Authenticates joining machines by their bootstrap tokens."""

from collections.abc import Sequence

from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import NotFound

from ..core.auth import bootstrap_tokens
from .authn import AUTHENTICATED, Identified, User
from .tokens import Objects

log = get_logger("tokens")


class BootstrapTokens:
    """Authenticates bootstrap tokens against Secrets in kube-system."""

    def __init__(self, objects: Objects, clock: Clock, audiences: Sequence[str]) -> None:
        self._objects = objects
        self._clock = clock
        self._audiences = audiences

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified | None:
        """Return the token's user; None unless it is a valid bootstrap token."""
        secret_name = bootstrap_tokens.secret_of(token)
        shared_audiences = tuple(audience for audience in audiences if audience in self._audiences)
        if not secret_name or not shared_audiences:
            return None
        try:
            secret_entry = await self._objects.find(
                "secrets", bootstrap_tokens.NAMESPACE, secret_name
            )
        except NotFound:
            return None
        result = bootstrap_tokens.verify(token, secret_entry.tree(), self._clock.now())
        if isinstance(result, str):  # why the token is refused
            log.info("bootstrap token refused", secret=secret_name, why=result)
            return None
        return Identified(User(result.name, (*result.groups, AUTHENTICATED)), shared_audiences)

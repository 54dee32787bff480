"""The audit event of the current request."""

from contextvars import ContextVar
from typing import Final

from ...core.audit.event import Event

CURRENT: Final[ContextVar[Event | None]] = ContextVar("audit event", default=None)

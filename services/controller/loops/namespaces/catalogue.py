"""The controllers of this package, by name."""

from ..parts import ControllerFactories
from .accounts import service_accounts
from .deletion import namespace_deletions

LOOPS: ControllerFactories = {"namespace": namespace_deletions, "serviceaccount": service_accounts}

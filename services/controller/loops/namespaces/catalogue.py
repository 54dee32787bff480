"""The controllers of this package, by name."""

from ..parts import Loops
from .accounts import service_accounts
from .deletion import namespace_deletions

LOOPS: Loops = {"namespace": namespace_deletions, "serviceaccount": service_accounts}

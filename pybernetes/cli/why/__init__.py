"""`pybernetes why`: its arguments and reports. The rules are in `pybernetes.diagnosis`."""

from .command import add_command

__all__ = ["add_command"]

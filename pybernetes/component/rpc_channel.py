"""The public import path of `dial`."""

from .rpc.channel import dial

__all__ = ["dial"]

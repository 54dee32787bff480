"""Defers a feature, and the import of its code, until the cluster has an object that needs it."""

import asyncio

from pybernetes.client.informer import Informer
from pybernetes.client.kinds import T


async def first_object(*informers: Informer[T]) -> None:
    """Return once one of the collections has an object."""
    appeared = asyncio.Event()
    for informer in informers:
        informer.add_handler(lambda old, new: appeared.set())
    await appeared.wait()

"""Runs `pybernetes` with an injected bug per check: the single-machine bugs and two more."""

import sys
from dataclasses import replace
from itertools import count
from typing import Any

from tests.support.chaos.planted import Function, bug, main

from .check import LINEARIZABILITY

_calls = count()


@bug("I1", "services.apiserver.writing.registry:Registry.create")
async def acknowledge_without_storing(
    create: Function,
    self: Any,
    served: Any,
    namespace: str,
    tree: Any,
    options: Any,
    **keywords: Any,
) -> Any:
    """Turn every fifth ConfigMap create of the load into a dry run."""
    if tree["metadata"].get("name", "").startswith("write-") and next(_calls) % 5 == 0:
        options = replace(options, dry_run=True)
    return await create(self, served, namespace, tree, options, **keywords)


@bug(LINEARIZABILITY, "services.store.keyspace.store:Store.range")
async def read_without_quorum(read: Function, self: Any, request: Any, **_: Any) -> Any:
    """A store member serves reads from its local data, even if it is partitioned."""
    return await read(self, request, is_serializable=True)


if __name__ == "__main__":
    sys.exit(main())

"""Retries and error messages for the API writes of a scenario that was read from files."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager

from pybernetes.client.resources import UnknownResource
from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery.errors import ApiError, Timeout

from .explore.scenario import WEBHOOK_IS_DOWN, ExploreError, Target


async def write_with_retry[T](write: Callable[[], Awaitable[T]], target: Target) -> T:
    """Call `write`, and retry it once, as a user would, if a webhook was unreachable.

    An injected fault may just have killed the operator. Settling the target waits for its restart.
    """
    try:
        return await write()
    except ApiError as error:
        if not WEBHOOK_IS_DOWN.search(error.message):
            raise
    await target.settle()
    return await write()


@contextmanager
def attribute_errors_to(file: object, kind: str, api_version: str) -> Iterator[None]:
    """Turn an error about a file's object into an ExploreError that names the file."""
    try:
        yield
    except UnknownResource:
        raise ExploreError(
            f"{file}: no kind {kind} in {api_version}; install CRDs with --deploy, or put them in"
            " the scenario's subdirectory setup"
        ) from None
    # The machine is slow, and the file is not at fault. A ClusterError makes the explorer repeat
    # the run.
    except Timeout as error:
        raise ClusterError(f"{file}: the API server did not respond in time: {error}") from None
    except ApiError as error:
        raise ExploreError(f"{file}: {error.message}") from None
    except ValueError as error:
        raise ExploreError(f"{file}: {error}") from None

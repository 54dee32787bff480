"""The channel through which one of our services calls the API server."""

from typing import cast

import grpc

from pybernetes.component.rpc.batches.client import BatchingChannel
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.contracts import batched_methods


def dial_api_server(target: str, tls: TlsFiles | None) -> grpc.aio.Channel:
    """Return a channel whose concurrent calls share messages. The caller closes it."""
    channel = BatchingChannel(dial(target, tls), batched_methods.OF_API_SERVER)
    return cast("grpc.aio.Channel", channel)

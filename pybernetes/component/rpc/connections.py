"""Functions on the current connection of a channel from `dial`, for both transports."""

import grpc


def renew(channel: grpc.aio.Channel) -> None:
    """Make a channel's later calls use the client certificate that is on disk."""
    if (method := getattr(_connection_owner(channel), "renew", None)) is not None:
        method()


def connection_of(channel: grpc.aio.Channel) -> object | None:
    """Return an object that stands for the connection of new calls; None if there is none yet.

    It is another object once the channel has failed over, or has changed its certificate.
    """
    return getattr(_connection_owner(channel), "connection", channel)


def fail_over(channel: grpc.aio.Channel) -> None:
    """Send new calls to another of the channel's servers, if there is one that responds."""
    if (method := getattr(channel, "fail_over", None)) is not None:
        method()


def _connection_owner(channel: grpc.aio.Channel) -> object:
    """Return the `Connector` of an h2 channel. Our grpcio channels do its job themselves."""
    return getattr(channel, "connector", channel)

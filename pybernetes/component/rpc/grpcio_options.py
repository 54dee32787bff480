"""Our connection limits, as options of grpc.aio's channels and servers.

Source: grpc include/grpc/impl/channel_arg_names.h.
"""

from pybernetes.transport.limits import Limits

RECONNECT_MIN_MS = 100
RECONNECT_MAX_MS = 1_000
"""Clients must reconnect to a restarted service within a second."""

Options = list[tuple[str, str | int]]


def channel_options(limits: Limits, *, message_max: int) -> Options:
    """Return the options of a channel."""
    return [
        *_connection_options(limits, receive_max=message_max, send_max=message_max),
        ("grpc.initial_reconnect_backoff_ms", RECONNECT_MIN_MS),
        # Despite its name, this is how long a connection attempt may take.
        ("grpc.min_reconnect_backoff_ms", _milliseconds(limits.connect_timeout_s)),
        ("grpc.max_reconnect_backoff_ms", RECONNECT_MAX_MS),
        ("grpc.enable_http_proxy", 0),
        ("grpc.use_local_subchannel_pool", 1),
    ]


def server_options(limits: Limits, *, receive_max: int, send_max: int) -> Options:
    """Return the options of a server."""
    return [
        *_connection_options(limits, receive_max=receive_max, send_max=send_max),
        ("grpc.server_handshake_timeout_ms", _milliseconds(limits.handshake_timeout_s)),
        ("grpc.http2.max_ping_strikes", 0),
        ("grpc.max_concurrent_streams", limits.streams_max),
        # By default, calls are cancelled once 1,000 of them wait for the event loop.
        ("grpc.server.max_pending_requests", limits.streams_max),
        ("grpc.server.max_pending_requests_hard_limit", limits.streams_max),
    ]


def _connection_options(limits: Limits, *, receive_max: int, send_max: int) -> Options:
    options: Options = [
        ("grpc.max_receive_message_length", receive_max),
        ("grpc.max_send_message_length", send_max),
        ("grpc.max_metadata_size", limits.header_bytes_max),
        ("grpc.enable_channelz", 0),
        # A fixed window. One that grows would hide a slow reader's backlog from the sender, which
        # is the only side that can merge the waiting messages.
        ("grpc.http2.bdp_probe", 0),
        ("grpc.http2.lookahead_bytes", limits.stream_window_bytes),
    ]
    if limits.keepalive_s is not None:
        options += [
            ("grpc.keepalive_time_ms", _milliseconds(limits.keepalive_s)),
            ("grpc.keepalive_timeout_ms", _milliseconds(limits.keepalive_timeout_s)),
            ("grpc.http2.ping_timeout_ms", _milliseconds(limits.keepalive_timeout_s)),
            ("grpc.keepalive_permit_without_calls", 1),
            ("grpc.http2.max_pings_without_data", 0),
        ]
    return options


def _milliseconds(seconds: float) -> int:
    return round(seconds * 1_000)

"""The error that commands print without a traceback."""

_LOG_SEPARATOR = "; its log: "


class ClusterError(Exception):
    """A cluster operation failed; the message gives the reason and the remedy."""


def with_log_path(message: str, path: object) -> str:
    """Append the path of a failed service's log file to an error message."""
    return f"{message}{_LOG_SEPARATOR}{path}"


def without_log_path(message: str) -> str:
    """Return an error message without the suffix that `with_log_path` may have added."""
    return message.partition(_LOG_SEPARATOR)[0]

"""The error that commands print without a traceback."""


class ClusterError(Exception):
    """A cluster operation failed; the message gives the reason and the remedy."""

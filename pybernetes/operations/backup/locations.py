"""Backup locations as text: an absolute path or an s3:// URL."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

from pybernetes.cluster import data_dirs
from pybernetes.cluster.spec import ClusterError

S3 = "s3://"
MISSING_EXTRA = "S3 needs an optional extra: install boto3 into the virtualenv of Pybernetes"


def parse(text: str) -> str:
    """Parse a user-supplied location into an absolute path or an s3:// URL. Raises ClusterError."""
    scheme, separator, rest = text.partition("://")
    if not separator or "/" in scheme:
        return str(data_dirs.resolve(text)) if text else ""
    bucket = rest.partition("/")[0]
    if "@" in bucket or ":" in bucket:
        raise ClusterError("an S3 URL has no credentials or endpoint; set them in AWS_* variables")
    if scheme.lower() + separator != S3 or not bucket:
        raise ClusterError(f"Invalid value: {text!r}: must be a path or s3://BUCKET/PREFIX")
    return S3 + rest


def split(location: str) -> tuple[str, str]:
    """Return the directory or prefix of an archive's location, and its name."""
    if location.startswith(S3):
        bucket, _, key = location.removeprefix(S3).partition("/")
        prefix, _, name = key.rpartition("/")
        return f"{S3}{bucket}/{prefix}", name
    return os.path.split(location)


@contextmanager
def errors_at(path: os.PathLike[str] | str) -> Iterator[None]:
    """Set `path` as the file name of an OSError that has none, such as that of a failed write.

    The message then tells the user which disk is at fault.
    """
    try:
        yield
    except OSError as error:
        error.filename = error.filename or str(path)
        raise

"""Archives in S3 or a compatible service. The only module that imports boto3, an optional extra."""

import hashlib
import tempfile
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import IO, Any

from pybernetes.cluster.spec import ClusterError

from .locations import MISSING_EXTRA, S3, errors_at

try:
    import boto3
    from boto3.exceptions import Boto3Error
    from boto3.s3.transfer import TransferConfig
    from botocore import exceptions
    from botocore.config import Config
except ImportError as error:
    raise ClusterError(MISSING_EXTRA) from error

CONFIG = Config(
    connect_timeout=10,
    read_timeout=60,
    retries={"mode": "standard", "total_max_attempts": 3},
    # Many S3-compatible services reject boto3's newer checksums, and archives have their own.
    request_checksum_calculation="when_required",
    response_checksum_validation="when_required",
)
TRANSFER = TransferConfig(use_threads=False, preferred_transfer_client="classic")
CHUNK_BYTES = 1 << 20
NO_CONTENT_CODES = ("NoSuchKey", "InvalidRange")
"""The error codes for a missing object and for an empty one."""
UNREADABLE_CODES = ("AccessDenied", "InvalidObjectState")
"""The error codes for write-only credentials, and for an object in cold storage."""


class Bucket:
    """The objects directly under a prefix. Credentials and endpoint come from AWS_* variables."""

    def __init__(self, location: str, scratch: Path | None) -> None:
        """`location` is `s3://BUCKET/PREFIX`. `scratch` is the directory for temporary files."""
        self._bucket, _, prefix = location.removeprefix(S3).partition("/")
        self._prefix = f"{prefix.rstrip('/')}/" if prefix.strip("/") else ""
        self._scratch = scratch or tempfile.gettempdir()
        with self._convert_errors(""):
            self._client = boto3.Session().client("s3", config=CONFIG)
        for operation in ("PutObject", "UploadPart"):
            self._client.meta.events.register(f"before-call.s3.{operation}", _add_md5)

    def url(self, name: str) -> str:
        return f"{S3}{self._bucket}/{self._prefix}{name}"

    @contextmanager
    def create(self, name: str) -> Iterator[IO[bytes]]:
        """Write to a temporary file, and upload it once it is complete."""
        # The scratch directory's disk may be full.
        with errors_at(self._scratch), tempfile.TemporaryFile(dir=self._scratch) as file:
            yield file
            file.seek(0)
            with self._convert_errors(name):
                key = self._prefix + name
                self._client.upload_fileobj(file, self._bucket, key, Config=TRANSFER)

    @contextmanager
    def open(self, name: str) -> Iterator[IO[bytes]]:
        """Download an archive to a temporary file."""
        with errors_at(self._scratch), tempfile.TemporaryFile(dir=self._scratch) as file:
            with self._convert_errors(name):
                key = self._prefix + name
                self._client.download_fileobj(self._bucket, key, file, Config=TRANSFER)
            yield file

    def head(self, name: str, size_bytes: int) -> bytes | None:
        """Return an object's first bytes.

        The result is b"" if the object is missing or empty, and None if it is unreadable.
        """
        key = self._prefix + name
        byte_range = f"bytes=0-{size_bytes - 1}"
        with self._convert_errors(name):
            try:
                response = self._client.get_object(Bucket=self._bucket, Key=key, Range=byte_range)
            except exceptions.ClientError as error:
                code = error.response["Error"].get("Code")
                if code not in (*NO_CONTENT_CODES, *UNREADABLE_CODES):
                    raise
                return b"" if code in NO_CONTENT_CODES else None
            with closing(response["Body"]) as body:
                return bytes(body.read(size_bytes))

    def names(self, prefix: str) -> list[str]:
        with self._convert_errors(""):
            pages = self._client.get_paginator("list_objects_v2").paginate(
                Bucket=self._bucket, Prefix=self._prefix + prefix, Delimiter="/"
            )
            keys = [entry["Key"] for page in pages for entry in page.get("Contents", ())]
        return sorted(key.removeprefix(self._prefix) for key in keys)

    def delete(self, name: str) -> None:
        with self._convert_errors(name):
            self._client.delete_object(Bucket=self._bucket, Key=self._prefix + name)

    @contextmanager
    def _convert_errors(self, name: str) -> Iterator[None]:
        """Turn boto3's errors into a ClusterError that starts with the URL of `name`."""
        try:
            yield
        except exceptions.NoCredentialsError:
            raise ClusterError(
                f"{self.url(name)}: no credentials: set AWS_ACCESS_KEY_ID and"
                " AWS_SECRET_ACCESS_KEY, or create ~/.aws/credentials"
            ) from None
        except exceptions.HTTPClientError as error:  # its text may quote the request's headers
            raise ClusterError(
                f"{self.url(name)}: the request failed ({type(error).__name__}); check the network,"
                " and that no AWS_* variable contains a line break"
            ) from None
        except (exceptions.BotoCoreError, exceptions.ClientError, Boto3Error, ValueError) as error:
            raise ClusterError(f"{self.url(name)}: {error}") from None


def _add_md5(params: dict[str, Any], **_: object) -> None:
    """Add the header Content-MD5 to an upload.

    Object Lock refuses an upload without a checksum, and every service accepts this one.
    """
    body = params["body"]
    digest = hashlib.md5(usedforsecurity=False)
    start = body.tell()
    while chunk := body.read(CHUNK_BYTES):
        digest.update(chunk)
    body.seek(start)
    params["headers"]["Content-MD5"] = b64encode(digest.digest()).decode()

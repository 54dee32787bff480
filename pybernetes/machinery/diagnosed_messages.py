"""The parts of our own status messages that `pybernetes why` or another service recognizes.

The Kubernetes API has no fields for these facts, so a message is all that reaches the reader. The
component that writes a message and the code that reads it both take its wording from here.
"""

import re
from typing import Final

NO_IMAGE_COMMAND: Final = "no image provides a command"
"""Part of the start error of a container without a command, on a node that ignores images."""
NO_IMAGE_VOLUMES: Final = "this node does not use images"
"""Part of the start error of a container with an image volume, on a node that ignores images."""
CERTIFICATE_NOT_ISSUED: Final = "credential bundle is not issued yet"
"""The end of the status message of a container that waits for a `podCertificate` projection."""
NO_POD_ADDRESS: Final = "has no address"
"""Part of a node agent's refusal to connect the API server to a pod without an IP address."""
TRANSIENT_MIGRATION_ERROR: Final = "transient error"
"""Part of the Running condition of a StorageVersionMigration that is retrying a failed write."""
LOCAL_IMAGE_IGNORED: Final = "LocalImageIgnored"
"""The reason of the event about a pull of an image that was built or loaded for the node."""
USE_LOCAL_IMAGE: Final = (
    "Set imagePullPolicy: IfNotPresent, or leave that field out and use another tag than latest"
)
HOST_PATH_NOT_MOUNTED: Final = "HostPathNotMounted"
"""The reason of the event about a path that has content on the host, but none on the node."""
_HOST_PATH_START: Final = 'The host has "'
_HOST_PATH_END: Final = '", but the node has its own file system. To share it, use `up --mount`.'


def format_host_path_not_mounted(path: str) -> str:
    """Return the message of a HOST_PATH_NOT_MOUNTED event."""
    return f"{_HOST_PATH_START}{path}{_HOST_PATH_END}"


def parse_host_path_not_mounted(message: str) -> str:
    """Return the path in a message of `format_host_path_not_mounted`; empty for any other."""
    path = message.removeprefix(_HOST_PATH_START).removesuffix(_HOST_PATH_END)
    return path if format_host_path_not_mounted(path) == message else ""


def format_local_image_ignored(image: str) -> str:
    """Return the first sentence of a LOCAL_IMAGE_IGNORED event."""
    return (
        f'The node has image "{image}", but pulls it, because imagePullPolicy is Always, which is'
        " the default for the tag latest."
    )


def format_mirror_failure(mirror: str, cause: str) -> str:
    """Return the part of an image pull error that is about one registry mirror.

    The parts of one error are separated by "; ".
    """
    return f"mirror {mirror}: {cause}"


def parse_failed_mirrors(pull_error: str) -> list[str]:
    """Return the mirrors that `format_mirror_failure` has named in an image pull error."""
    return re.findall(r"(?:^|[:;] )mirror (\S+): ", pull_error)


def secret_subject(namespace: str, name: str) -> str:
    """Return the words with which an Ingress's InvalidSecret event begins."""
    return f"Secret {namespace}/{name}"

"""Reads a pod's imagePullSecrets, and decides which images they give access to. Does no I/O."""

import json
from collections.abc import Iterable, Mapping
from typing import Any

from pybernetes.engine.core.logins import Login, by_registry, key_of
from pybernetes.formats.go_json import fields


def logins_of(secrets: Iterable[Mapping[str, bytes]]) -> dict[str, tuple[Login, ...]]:
    """Return the credentials in pull secrets by registry and path, skipping invalid entries."""
    return by_registry(entry for data in secrets for entry in _entries(data).items())


def may_use(keys: Iterable[str], logins: Iterable[Login]) -> bool:
    """Return whether a pod with these `logins` may use an image that is already on the node.

    `keys` are the hashes of the credentials with which the image was pulled, and the pod must have
    one of them. The key "" stands for an anonymous pull, whose image any pod may use.

    Source: Kubernetes, pkg/kubelet/images/pullmanager.
    """
    pod_keys = {key_of(login) for login in logins}
    return any(key == "" or key in pod_keys for key in keys)


def _entries(data: Mapping[str, bytes]) -> Mapping[str, Any]:
    """Return the entries of a `.dockerconfigjson` or legacy `.dockercfg` secret."""
    try:
        if ".dockerconfigjson" in data:
            tree = fields(json.loads(data[".dockerconfigjson"])).get("auths")
        else:
            tree = json.loads(data.get(".dockercfg", b"{}"))
    except ValueError:
        return {}
    return tree if isinstance(tree, Mapping) else {}

"""The ServiceAccount token volume, which is mounted into every container of a pod.

Source: Kubernetes plugin/pkg/admission/serviceaccount/admission.go.
"""

import hashlib

from pybernetes.machinery.resource import Json
from pybernetes.primitives.memo import memoized

from .. import trees

PREFIX = "kube-api-access-"
MOUNT_PATH = "/var/run/secrets/kubernetes.io/serviceaccount"
TOKEN_LIFETIME_S = 3607
"""Just over an hour: Kubernetes uses this value to recognize a defaulted lifetime."""
MODE = 0o644
_LETTERS = "bcdfghjklmnpqrstvwxz2456789"
_SUFFIX_LENGTH = 5


def complete(pod: Json, account: Json) -> None:
    """Add the ServiceAccount's token volume and imagePullSecrets to a new pod, in place."""
    spec = trees.ensure(pod, "spec")
    if _should_mount_token(spec, account):
        _mount_token(spec, trees.text_at(account, "metadata.uid"))
    if not spec.get("imagePullSecrets") and account.get("imagePullSecrets"):
        spec["imagePullSecrets"] = [dict(secret) for secret in account["imagePullSecrets"]]


def _should_mount_token(spec: Json, account: Json) -> bool:
    """Return whether to mount the token. The pod's setting overrides the ServiceAccount's."""
    for source in (spec, account):
        if source.get("automountServiceAccountToken") is not None:
            return bool(source["automountServiceAccountToken"])
    return True


def _mount_token(spec: Json, account_uid: str) -> None:
    """Mount the token in each container that has nothing at its path; add the volume if needed."""
    volumes = spec.get("volumes") or []
    volume_names = [str(volume.get("name")) for volume in volumes if isinstance(volume, dict)]
    existing_name = next((name for name in volume_names if name.startswith(PREFIX)), "")
    name = existing_name or PREFIX + _suffix(account_uid)
    is_needed = False
    for key in ("initContainers", "containers"):
        for container in spec.get(key) or ():
            mounts = container.get("volumeMounts") or []
            if not any(mount.get("mountPath") == MOUNT_PATH for mount in mounts):
                mount = {"name": name, "readOnly": True, "mountPath": MOUNT_PATH}
                container["volumeMounts"] = [*mounts, mount]
                is_needed = True
    if is_needed and not existing_name:
        spec["volumes"] = [*volumes, _token_volume(name)]


@memoized
def _suffix(account_uid: str) -> str:
    """Return the volume name suffix, which is the same for every pod of a ServiceAccount.

    Identical pods thus stay identical, so cached validation results can be reused.
    """
    digest = hashlib.sha256(account_uid.encode()).digest()[:_SUFFIX_LENGTH]
    return "".join(_LETTERS[byte % len(_LETTERS)] for byte in digest)


def _token_volume(name: str) -> Json:
    field = {"apiVersion": "v1", "fieldPath": "metadata.namespace"}
    sources = [
        {"serviceAccountToken": {"expirationSeconds": TOKEN_LIFETIME_S, "path": "token"}},
        {
            "configMap": {
                "name": "kube-root-ca.crt",
                "items": [{"key": "ca.crt", "path": "ca.crt"}],
            }
        },
        {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": field}]}},
    ]
    return {"name": name, "projected": {"sources": sources, "defaultMode": MODE}}


PROJECTED: Json = _token_volume("")["projected"]
"""The token volume's source, which nearly every pod has. It is valid and causes no warning."""

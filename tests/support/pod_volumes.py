"""Pods with volumes, and the objects that those refer to."""

from typing import Any

from pybernetes.api.core_v1 import ConfigMap, Pod, Secret
from pybernetes.services.nodeagent.core.pods.environment import (
    References,
)
from pybernetes.services.nodeagent.core.volumes.contents import contents
from pybernetes.services.nodeagent.core.volumes.kinds import (
    Content,
)
from tests.support import builders

SETTINGS = ConfigMap(data={"A": "b", "file": "text"})
PASSWORD = Secret(data={"key": "c2VjcmV0"})
OBJECTS = References(config_maps={"settings": SETTINGS}, secrets={"password": PASSWORD})
CONFIG = {"name": "config", "configMap": {"name": "settings", "defaultMode": 0o400}}
WORK: dict[str, Any] = {"name": "work", "emptyDir": {}}


def pod(container: dict[str, Any] | None = None, **spec: Any) -> Pod:
    """Return a pod whose container mounts all volumes, unless it has its own volumeMounts."""
    names = [each["name"] for each in spec.get("volumes", ())]
    mounted = [{"name": name, "mountPath": f"/{name}"} for name in names]
    each = {"name": "main", "image": "app", "volumeMounts": mounted} | (container or {})
    return builders.pod(uid="u", containers=[each], **spec)


def resolve(subject: Pod, references: References = OBJECTS) -> list[Content]:
    return list(contents(subject, references, "10.0.0.1", "10.0.0.2"))

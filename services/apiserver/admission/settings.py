"""Admission settings: flags and the AdmissionConfiguration file."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

from pybernetes.component import yaml_text
from pybernetes.logs import get_logger
from pybernetes.machinery.releases import LATEST
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ..auth.authz import Authorizers
from ..auth.rbac import Rbac
from ..core import trees
from .policy_settings import PolicySettings
from .webhook_settings import WebhookSettings

_KIND = "AdmissionConfiguration"
_VERSIONS = ("apiserver.config.k8s.io/v1", "apiserver.k8s.io/v1alpha1")

log = get_logger("admission")


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The settings and dependencies of the admission plugins."""

    enabled: frozenset[str]
    """Names of the enabled plugins."""
    minor: int = LATEST
    """The minor version of the emulated Kubernetes release, such as 35 for 1.35."""
    toleration_s: int
    """Default tolerationSeconds for not-ready and unreachable nodes."""
    controlled_toleration_s: int | None = None
    """Default tolerationSeconds for pods that have a controller; None means use `toleration_s`."""
    is_rootless: bool = False
    """Whether Services and pods have addresses in 127/8."""
    configurations: Mapping[str, Json]
    """Plugin configurations from the AdmissionConfiguration file, by plugin name."""
    make_namespace: Callable[[str], Awaitable[None]]
    webhooks: WebhookSettings
    policies: PolicySettings
    authorizers: Authorizers
    rbac: Rbac
    closing: AsyncExitStack
    """Plugins register their cleanup here."""


def read_configurations(path: Path | None) -> dict[str, Json]:
    """Return an AdmissionConfiguration's settings by plugin name. Raises ValueError."""
    if path is None:
        return {}
    tree = _load(path)
    if tree.get("kind") != _KIND or tree.get("apiVersion") not in _VERSIONS:
        raise ValueError(f"{path}: expected an {_KIND} of {_VERSIONS[0]}")
    configurations = {}
    for plugin in tree.get("plugins") or ():
        name = plugin.get("name") or ""
        configuration = plugin.get("configuration")
        if configuration is None and plugin.get("path"):
            configuration = _load(path.parent / plugin["path"])
        configurations[name] = configuration or {}
        if name.endswith("AdmissionWebhook") and trees.text_at(configuration, "kubeConfigFile"):
            log.warning("kubeConfigFile is not supported: webhooks get no credentials", plugin=name)
    return configurations


def _load(path: Path) -> Json:
    try:
        tree: Any = yaml_text.parse(path.read_bytes())
    except (OSError, ValueError) as error:
        raise ValueError(
            f'unable to read admission control configuration from "{path}" [{error}]'
        ) from None
    if not isinstance(tree, dict):
        raise ValueError(f"{path}: expected an object")
    return tree

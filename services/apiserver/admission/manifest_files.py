"""Loads admission webhooks and policies from a plugin's `staticManifestsDir`.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/{webhook,policy}/manifest.
"""

import asyncio
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from pybernetes.component import yaml_text
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.admission.invocations import STATIC
from ..settings.settings_file import POLL_INTERVAL_S, state_of
from ..wire.decode import FieldValidation, normalised
from ..writing.preparing import Options, Preparer
from . import policies, webhooks
from .reserved_names import SUFFIX
from .webhook_settings import WebhookSettings

GATE: Final = "ManifestBasedAdmissionControlConfig"
_RESOURCES: Final = {
    "MutatingAdmissionWebhook": (webhooks.MUTATING,),
    "ValidatingAdmissionWebhook": (webhooks.VALIDATING,),
    "MutatingAdmissionPolicy": (policies.MUTATING, policies.MUTATING_BINDINGS),
    "ValidatingAdmissionPolicy": (policies.VALIDATING, policies.VALIDATING_BINDINGS),
}
_EXTENSIONS: Final = (".yaml", ".yml", ".json")
_SEPARATOR: Final = re.compile(rb"^---\s*?(?:#.*)?$", re.MULTILINE)
"""Matches the `---` line between two YAML documents, with an optional comment."""

log = get_logger("manifests")


class ManifestDirectory:
    """The manifest files of one plugin. If any file is invalid, the last valid set stays in use."""

    def __init__(self, plugin: str, configuration: Json, settings: WebhookSettings) -> None:
        """Load the files. Raises ValueError."""
        release = settings.resources.release
        field = f"{plugin}: staticManifestsDir"
        self._path = Path(str(configuration["staticManifestsDir"]))
        if plugin not in _RESOURCES:
            raise ValueError(f"{field}: unknown field")
        if release.disables(GATE):
            detail = f"staticManifestsDir requires the {GATE} feature gate to be enabled"
            raise ValueError(f"{field}: Forbidden: {detail}")
        if not self._path.is_absolute():
            detail = "must be an absolute file path"
            raise ValueError(f'{field}: Invalid value: "{self._path}": {detail}')
        self._resources = _RESOURCES[plugin]
        self._settings = settings
        self._preparer = Preparer(settings.clock, settings.ids, release)
        self._file_states: object = None
        """Each file's path, inode, modification time and size, as last read."""
        self._load_if_changed()

    async def follow(self) -> None:
        """Reload changed files until cancelled."""
        last_error = ""
        while True:
            await asyncio.sleep(POLL_INTERVAL_S)
            try:
                self._load_if_changed()
                last_error = ""
            except ValueError as error:
                if str(error) != last_error:
                    log.error("admission manifests not reloaded", why=str(error))
                last_error = str(error)

    def _load_if_changed(self) -> None:
        try:
            entries = sorted(self._path.iterdir())
        except OSError as error:
            subject = f'manifest directory "{self._path}"'
            raise ValueError(f"failed to read {subject}: {error.strerror}") from None
        files = [
            path for path in entries if path.suffix.lower() in _EXTENSIONS and not path.is_dir()
        ]
        file_states = [(file, state_of(file)) for file in files]
        if file_states != self._file_states:
            self._file_states = file_states
            self._settings.manifests.replace(self._read(files))
            log.info("admission manifests loaded", directory=str(self._path), files=len(files))

    def _read(self, files: list[Path]) -> dict[Resource, list[Json]]:
        """Return the objects of the files by resource, sorted by name. Raises ValueError."""
        objects: dict[Resource, dict[str, Json]] = {resource: {} for resource in self._resources}
        for file in files:
            try:
                for text in _SEPARATOR.split(file.read_bytes()):
                    document = yaml_text.parse(text)
                    if document is None:
                        continue
                    for resource, tree in self._validated_objects(document):
                        name = trees.name_of(tree)
                        if name in objects[resource]:
                            raise ValueError(f'duplicate name "{name}"')
                        objects[resource][name] = tree
            except (OSError, ValueError, ApiError) as error:
                raise ValueError(f"error loading {file}: {error}") from None
        # A policy plugin has two resources: policies, then bindings. A webhook plugin has only one,
        # whose objects have no `policyName` and so pass this check.
        policies_by_name = objects[self._resources[0]]
        bindings_by_name = objects[self._resources[-1]]
        for name, binding in bindings_by_name.items():
            policy = trees.text_at(binding, "spec.policyName")
            if policy and policy not in policies_by_name:
                raise ValueError(
                    f'binding "{name}" references policy "{policy}" which does not exist in the '
                    "manifest directory"
                )
        return {
            resource: [by_name[name] for name in sorted(by_name)]
            for resource, by_name in objects.items()
        }

    def _validated_objects(self, tree: Any) -> Iterator[tuple[Resource, Json]]:
        """Yield the defaulted and validated objects of a document, which may be a list."""
        version = trees.text_at(tree, "apiVersion")
        kind = trees.text_at(tree, "kind")
        if kind.endswith("List"):
            implied_type = {"apiVersion": version, "kind": kind.removesuffix("List")}
            for item in trees.list_at(tree, "items"):
                yield from self._validated_objects(
                    implied_type | item if isinstance(item, dict) else item
                )
            return
        by_type = {(resource.api_version, resource.kind): resource for resource in self._resources}
        if (resource := by_type.get((version, kind))) is None:
            raise ValueError(f'unsupported resource type "{kind}" of "{version}"')
        served = self._settings.resources.find(resource.group, resource.version, resource.plural)
        tree = normalised(tree, served.type, FieldValidation.STRICT).tree
        _check_static(tree)
        trees.dict_at(tree, "metadata").pop("resourceVersion", None)
        # Complete and validate the object in place, as a create request would. Nothing is stored.
        self._preparer.prepare_create(tree, served, "", Options())
        yield resource, tree | {STATIC: True}


def _check_static(tree: Json) -> None:
    """Raise ValueError unless an object is allowed in a static manifest.

    Its name must have the suffix that is reserved for these. It must not refer to parameters or a
    Service, which are objects in the store.
    """
    name = trees.name_of(tree)
    if not name.endswith(SUFFIX):
        raise ValueError(f'"{name}" must have a name ending with "{SUFFIX}"')
    for field in ("spec.paramKind", "spec.paramRef"):
        if trees.at(tree, field) is not None:
            raise ValueError(f'"{name}": {field} is not supported for static manifests')
    if any(
        trees.at(webhook, "clientConfig.service") for webhook in trees.list_at(tree, "webhooks")
    ):
        raise ValueError(
            f'"{name}": clientConfig.service is not supported for static manifests; use '
            "clientConfig.url instead"
        )

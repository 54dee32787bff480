"""Reads and installs an operator's kustomization, chart or rendered YAML, for `--deploy`.

The operator's pod is not started. The user's command runs on the host in its place, with the
arguments, environment and files that `inputs_of` resolves. `core/deployments.py` decides what is
installed.
"""

import os
import re
import shutil
import stat
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from pathlib import Path
from typing import Any

import msgspec

from pybernetes.api.core_v1 import ConfigMap, Node, Pod, Secret
from pybernetes.client.connection import Connection
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.resources import UnknownResource
from pybernetes.component import yaml_text
from pybernetes.formats import yaml_values
from pybernetes.linux.temporary import temporary_directory
from pybernetes.machinery.errors import ApiError, NotFound
from pybernetes.machinery.resource import Json
from pybernetes.rules import pod_configuration
from pybernetes.services.nodeagent.core.pods.environment import ConfigError, References

from . import manifests
from .applying import apply
from .core import containers
from .core.deployments import Deploy, deploy_of
from .sandbox import can_isolate
from .webhooks import certificate

__all__ = ["Deploy", "can_isolate", "inputs_of", "install", "read"]

RENDER_S = 120.0
RELEASE_CHARS_MAX = 53
"""Helm's limit for the name of a release."""
OLD_PATCHES_ERROR = "Kustomization.patches of type"
"""Part of kustomize 5's error for file names under `patches`, which kubebuilder used to write."""
NOT_ISOLATED_NOTE = (
    "This host allows no network and mount namespaces, so the operator uses the host's ports, has"
    " no ServiceAccount files, and finds its volumes only through paths in its arguments and"
    " environment. A --leader-elect in the Deployment is turned off."
)


def read(path: Path, *, deployment: str = "", namespace: str) -> Deploy:
    """Render a project's files. Raises ValueError.

    `deployment` is NAME[/CONTAINER]. `namespace` is that of a chart, and of objects without one.
    """
    try:
        deploy = deploy_of(_render(path, namespace), deployment, namespace)
    except OSError as error:
        raise ValueError(f"deploy: {error.filename or path}: {error.strerror}") from None
    except (ValueError, subprocess.TimeoutExpired) as error:
        where = "" if str(error).startswith(str(path)) else f"{path}: "
        raise ValueError(f"deploy: {where}{error}") from None
    return deploy if can_isolate() else replace(deploy, notes=(*deploy.notes, NOT_ISOLATED_NOTE))


def _render(path: Path, namespace: str) -> list[Json]:
    """Return the objects of a chart, a kustomization or plain manifests."""
    # The path of a Chart.yaml or a kustomization.yaml stands for its directory.
    source = (path.parent if path.name in manifests.TEMPLATES else path).resolve(strict=True)
    kind = manifests.template_kind(source)
    if kind == "chart" or source.suffix == ".tgz":
        name = re.sub(r"[^a-z0-9]+", "-", source.stem.lower())[:RELEASE_CHARS_MAX].strip("-")
        options = ["--include-crds", "--skip-tests", f"--namespace={namespace}"]
        command = _find_tool({"helm": ["template", *options, name or "release"]}, source)
        return _run_renderer(command, source)
    if kind == "kustomization":
        command = _find_tool({"kustomize": ["build"], "kubectl": ["kustomize"]}, source)
        try:
            return _run_renderer(command, source)
        except ValueError as error:
            if OLD_PATCHES_ERROR not in str(error):
                raise
        with temporary_directory() as directory:
            return _run_renderer(command, _copy_with_upgraded_patches(source, directory))
    if source.is_dir() and not any(file.suffix in manifests.SUFFIXES for file in source.iterdir()):
        renderable_children = sorted(
            str(child) for child in path.iterdir() if manifests.template_kind(child)
        )
        hint = f"; these are: {', '.join(renderable_children)}" if renderable_children else ""
        raise ValueError(f"not a kustomization, a chart or a directory of manifests{hint}")
    return list(manifests.objects(path))


def _copy_with_upgraded_patches(source: Path, root: Path) -> Path:
    """Copy a kustomization and its bases below `root`, fix their patches, and return the copy.

    File names under `patches` move to `patchesStrategicMerge`, where kustomize 5 accepts them.
    """
    directories = [source]
    upgraded_files = {}
    for directory in directories:  # the loop appends each directory's bases, and visits them too
        copy = root / directory.relative_to("/")
        shutil.copytree(directory, copy, dirs_exist_ok=True, copy_function=shutil.copyfile)
        name = next(marker for marker in manifests.TEMPLATES if (directory / marker).is_file())
        tree: Any = yaml_text.read(directory / name, strict=False) or {}
        if any(isinstance(patch, str) for patch in tree.get("patches") or ()):
            earlier_patches = tree.get("patchesStrategicMerge") or ()
            tree["patchesStrategicMerge"] = [*earlier_patches, *tree.pop("patches")]
            upgraded_files[copy / name] = yaml_values.dump(tree)
        for key in ("resources", "bases", "components"):
            bases = {(directory / str(entry)).resolve() for entry in tree.get(key) or ()}
            directories += filter(manifests.template_kind, bases.difference(directories))
    for file, text in upgraded_files.items():
        file.write_text(text, "utf-8")
    return root / source.relative_to("/")


def _run_renderer(command: list[str], source: Path) -> list[Json]:
    """Run helm or kustomize on `source`, and return the objects that it prints."""
    name = f"`{Path(command[0]).name} {command[1]}`"
    result = subprocess.run(
        (*command, source), input=b"", capture_output=True, timeout=RENDER_S, check=False
    )
    if result.returncode:
        raise ValueError(f"{name} failed: {result.stderr.decode(errors='replace').strip()}")
    return manifests.parse(f"the output of {name}", result.stdout)


def _find_tool(commands: Mapping[str, list[str]], source: Path) -> list[str]:
    """Return the first command whose program is installed; the project's own version wins."""
    project = next(filter(_is_project, (source, *source.parents)), None)
    project_bin = [str(project / "bin")] if project else []
    for name, arguments in commands.items():
        if program := shutil.which(name, path=os.pathsep.join([*project_bin, *os.get_exec_path()])):
            return [program, *arguments]
    raise ValueError(
        f"needs {' or '.join(commands)} on the PATH or in the project's bin/; or pass rendered YAML"
    )


def _is_project(directory: Path) -> bool:
    """Return whether a directory is the top of a project.

    A sticky directory such as /tmp never is, since anybody could put a program into its bin/.
    """
    is_marked = any(os.path.exists(directory / name) for name in ("PROJECT", "go.mod", ".git"))
    return is_marked and not directory.stat().st_mode & stat.S_ISVTX


async def install(deploy: Deploy, connection: Connection, namespace: str) -> None:
    """Apply everything except the operator's pod and its webhooks, which `launch` adds.

    `namespace` must already exist. Raises ValueError if an object is refused, and ApiError if the
    server is unavailable or times out.
    """
    for tree in deploy.objects:
        title = f"deploy: {tree['kind']} {tree['metadata'].get('name', '')}"
        try:
            await apply(connection, tree, namespace)
        except UnknownResource:
            raise ValueError(
                f"{title}: the cluster has no such kind in {tree['apiVersion']}; add its CRD to the"
                " files, or remove the object"
            ) from None
        except ApiError as error:
            if error.http_code > HTTPStatus.INTERNAL_SERVER_ERROR:  # unavailable or slow
                raise
            raise ValueError(f"{title}: {error.message}") from None


async def inputs_of(
    deploy: Deploy, client: ObjectsClient, overrides: Mapping[str, str]
) -> containers.Inputs:
    """Return the arguments, environment and files of the operator's container.

    References to ConfigMaps and Secrets are resolved in the cluster. Raises ValueError.
    """
    pod = deploy.pod
    namespace = deploy.pod.metadata.namespace
    by_kind: dict[str, dict[str, Any]] = {"ConfigMap": {}, "Secret": {}}
    needed = {(kind, name) for kind, name, _ in pod_configuration.references(pod.spec)}
    for kind, name in needed:
        api_class: Any = Secret if kind == "Secret" else ConfigMap
        with suppress(NotFound):
            by_kind[kind][name] = await client.get(api_class, name, namespace)
    # The pod is never scheduled. Pretend that it is on the first node, for the downward API.
    nodes = (await client.list(Node)).items
    node = nodes[0] if nodes else Node()
    spec = msgspec.structs.replace(pod.spec, node_name=node.metadata.name)
    pod = Pod(metadata=pod.metadata, spec=spec)
    references = References(
        by_kind["ConfigMap"], by_kind["Secret"], allocatable=node.status.allocatable
    )
    try:
        return containers.resolve_inputs(
            pod, deploy.container, references, overrides, certificate(), deploy.serving
        )
    except ConfigError as error:
        raise ValueError(
            f"deploy: container {deploy.container.name}: {error}. Create what it needs in namespace"
            f" {namespace} before the operator starts"
        ) from None

"""Reads and installs an operator's kustomization, chart or rendered YAML."""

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
OLD_PATCHES = "Kustomization.patches of type"
"""In the error of kustomize 5 about file names under `patches`, which kubebuilder used to write."""
NOT_ISOLATED = (
    "This host allows no network and mount namespaces, so the operator uses the host's ports, has"
    " no ServiceAccount files, and finds its volumes only through paths in its arguments and"
    " environment. A --leader-elect in the Deployment is turned off."
)


def read(path: Path, *, deployment: str = "", namespace: str) -> Deploy:
    """Render a project's files. Raises ValueError.

    `deployment` is NAME[/CONTAINER]. `namespace` is that of a chart, and of objects without one.
    """
    try:
        found = deploy_of(_render(path, namespace), deployment, namespace)
    except OSError as error:
        raise ValueError(f"deploy: {error.filename or path}: {error.strerror}") from None
    except (ValueError, subprocess.TimeoutExpired) as error:
        where = "" if str(error).startswith(str(path)) else f"{path}: "
        raise ValueError(f"deploy: {where}{error}") from None
    return found if can_isolate() else replace(found, notes=(*found.notes, NOT_ISOLATED))


def _render(path: Path, namespace: str) -> list[Json]:
    source = (path.parent if path.name in manifests.TEMPLATES else path).resolve(strict=True)
    kind = manifests.template_kind(source)
    if kind == "chart" or source.suffix == ".tgz":
        name = re.sub(r"[^a-z0-9]+", "-", source.stem.lower())[:RELEASE_CHARS_MAX].strip("-")
        options = ["--include-crds", "--skip-tests", f"--namespace={namespace}"]
        return _output(_tool({"helm": ["template", *options, name or "release"]}, source), source)
    if kind:
        command = _tool({"kustomize": ["build"], "kubectl": ["kustomize"]}, source)
        try:
            return _output(command, source)
        except ValueError as error:
            if OLD_PATCHES not in str(error):
                raise
        with temporary_directory() as directory:
            return _output(command, _upgraded(source, directory))
    if source.is_dir() and not any(each.suffix in manifests.SUFFIXES for each in source.iterdir()):
        below = sorted(str(each) for each in path.iterdir() if manifests.template_kind(each))
        hint = f"; these are: {', '.join(below)}" if below else ""
        raise ValueError(f"not a kustomization, a chart or a directory of manifests{hint}")
    return list(manifests.objects(path))


def _upgraded(source: Path, root: Path) -> Path:
    """Copy a kustomization and its bases below `root`, with their patches in today's form."""
    directories = [source]
    texts = {}
    for directory in directories:  # grows by the bases of each
        copy = root / directory.relative_to("/")
        shutil.copytree(directory, copy, dirs_exist_ok=True, copy_function=shutil.copyfile)
        name = next(each for each in manifests.TEMPLATES if (directory / each).is_file())
        tree: Any = yaml_text.read(directory / name, strict=False) or {}
        if any(isinstance(each, str) for each in tree.get("patches") or ()):
            tree["patchesStrategicMerge"] = [
                *(tree.get("patchesStrategicMerge") or ()),
                *tree.pop("patches"),
            ]
            texts[copy / name] = yaml_values.dump(tree)
        for key in ("resources", "bases", "components"):
            bases = {(directory / str(each)).resolve() for each in tree.get(key) or ()}
            directories += filter(manifests.template_kind, bases.difference(directories))
    for file, text in texts.items():
        file.write_text(text, "utf-8")
    return root / source.relative_to("/")


def _output(command: list[str], source: Path) -> list[Json]:
    name = f"`{Path(command[0]).name} {command[1]}`"
    result = subprocess.run(
        (*command, source), input=b"", capture_output=True, timeout=RENDER_S, check=False
    )
    if result.returncode:
        raise ValueError(f"{name} failed: {result.stderr.decode(errors='replace').strip()}")
    return manifests.parse(f"the output of {name}", result.stdout)


def _tool(commands: Mapping[str, list[str]], source: Path) -> list[str]:
    """Return the first command whose program is installed; the project's own version wins."""
    projects = (each for each in (source, *source.parents) if _is_project(each))
    own = [str(project / "bin")] if (project := next(projects, None)) else []
    for name, arguments in commands.items():
        if program := shutil.which(name, path=os.pathsep.join([*own, *os.get_exec_path()])):
            return [program, *arguments]
    raise ValueError(
        f"needs {' or '.join(commands)} on the PATH or in the project's bin/; or pass rendered YAML"
    )


def _is_project(directory: Path) -> bool:
    """Return whether it is a project's top. Not /tmp: anybody could put a program into its bin/."""
    is_marked = any(os.path.exists(directory / name) for name in ("PROJECT", "go.mod", ".git"))
    return is_marked and not directory.stat().st_mode & stat.S_ISVTX


async def install(deploy: Deploy, connection: Connection, namespace: str) -> None:
    """Apply everything except the operator's pod and its webhooks, which `launch` adds.

    `namespace` exists. Raises ValueError for an object that is refused, and otherwise ApiError.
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
    """Resolve the container's references in a cluster. Raises ValueError."""
    pod = deploy.pod
    namespace = deploy.pod.metadata.namespace
    found: dict[str, dict[str, Any]] = {"ConfigMap": {}, "Secret": {}}
    for kind, name in {each[:2] for each in pod_configuration.references(pod.spec)}:
        view: Any = Secret if kind == "Secret" else ConfigMap
        with suppress(NotFound):
            found[kind][name] = await client.get(view, name, namespace)
    node = next(iter((await client.list(Node)).items), Node())
    spec = msgspec.structs.replace(pod.spec, node_name=node.metadata.name)
    pod = Pod(metadata=pod.metadata, spec=spec)
    objects = References(found["ConfigMap"], found["Secret"], allocatable=node.status.allocatable)
    try:
        return containers.inputs(
            pod, deploy.container, objects, overrides, certificate(), deploy.serving
        )
    except ConfigError as error:
        raise ValueError(
            f"deploy: container {deploy.container.name}: {error}. Create what it needs in namespace"
            f" {namespace} before the operator starts"
        ) from None

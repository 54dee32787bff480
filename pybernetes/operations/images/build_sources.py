"""Configures `pybernetes build` to look for base images where the cluster's nodes would.

The places are the images that the user has built, those that the cluster has, and registries, with
the nodes' mirrors and logins. A `spec` of None means a build without a cluster.
"""

import os
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path

from pybernetes.cluster import data_dirs
from pybernetes.cluster.spec import KIND_LOGINS, ClusterError, ClusterSpec
from pybernetes.engine.builder.bases import ImageSources
from pybernetes.engine.images.built import open_user_images
from pybernetes.engine.images.store import Store
from pybernetes.services.nodeagent.core.images.sources import mirrors as parse_mirrors

from . import loading


def open_image_sources(spec: ClusterSpec | None, *, always_pull: bool) -> ImageSources:
    """Return the registries' settings, the user's images and a cluster's. Raises ClusterError."""
    sources = _registry_sources(spec, always_pull=always_pull)
    sources = replace(sources, user=open_user_images())
    if spec is None:
        return sources
    runtime = "docker" if data_dirs.is_in_docker(spec.data_dir) else loading.runtime_of(spec)
    # Pybernetes' own runtime has an image store that can be read directly. Others must be asked.
    if runtime == "process":
        store = Store(spec.image_store)
        store.open()
        return replace(sources, cluster=store)
    if runtime in ("docker", "cri"):
        return replace(sources, find_in_runtime=partial(loading.find_in_runtime, spec, runtime))
    return sources


def _registry_sources(spec: ClusterSpec | None, *, always_pull: bool) -> ImageSources:
    """Return the registry settings of the node agents, from their variables and a kind config."""
    env = dict(os.environ)
    if spec:
        env.update(spec.environment)
    mirror_settings = _split_variable(env, "PYBERNETES_NODEAGENT_REGISTRY_MIRRORS")
    insecure_registries = _split_variable(env, "PYBERNETES_NODEAGENT_INSECURE_REGISTRIES")
    if spec and spec.kind_nodes:
        kind_mirrors, kind_insecure_registries = spec.kind_nodes[0]["registries"]
        mirror_settings += kind_mirrors
        insecure_registries += kind_insecure_registries
    try:
        parsed_mirrors = parse_mirrors(mirror_settings)
    except ValueError as error:
        raise ClusterError(str(error)) from error
    return ImageSources(
        always_pull=always_pull,
        insecure_registries=insecure_registries,
        mirrors=parsed_mirrors,
        registry_login=_registry_login(spec),
        mirror_login=_cluster_login(spec),
    )


def _split_variable(env: Mapping[str, str], name: str) -> list[str]:
    return [item for item in env.get(name, "").split(",") if item]


def _registry_login(spec: ClusterSpec | None) -> Path | None:
    """Return the file with the logins for registries: normally the cluster's.

    If the cluster's file came from a kind config, its logins are meant only for the nodes, so the
    user's own file is returned.
    """
    if spec and Path(spec.docker_login).name == KIND_LOGINS:
        return _user_login()
    return _cluster_login(spec)


def _cluster_login(spec: ClusterSpec | None) -> Path | None:
    """Return the file with the cluster's logins, or else with the user's, if it exists."""
    if spec and spec.docker_login:
        return _if_exists(Path(spec.docker_login))
    return _user_login()


def _user_login() -> Path | None:
    directory = os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker")
    return _if_exists(Path(directory, "config.json"))


def _if_exists(path: Path) -> Path | None:
    return path if os.path.exists(path) else None

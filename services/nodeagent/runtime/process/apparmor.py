"""Gives a container the AppArmor profile that it names, or else the engine's default."""

from pathlib import Path

from pybernetes.engine.host import container_profiles
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.images.file_trees import FileTree, image_tree
from pybernetes.engine.spec import Spec
from pybernetes.formats.apparmor_profiles import CONTAINERS_COMMAND, ENGINES_PROFILES
from pybernetes.uninterrupted import in_thread

from ...core.pods.security import RUNTIME_DEFAULT, UNCONFINED
from ..protocol import ContainerConfig, EmitEvent, StartError


async def with_apparmor(spec: Spec, config: ContainerConfig, emit: EmitEvent) -> Spec:
    """Return `spec` with the container's profile, if it gets one. Raises StartError."""
    requested = config.security.apparmor
    if requested == UNCONFINED or not container_profiles.is_enabled():
        return spec
    if requested == RUNTIME_DEFAULT:
        return spec._replace(apparmor=await in_thread(_require_engines_profile))
    if requested or not spec.mode.has_namespaces:
        return spec._replace(apparmor=requested)
    if profile := await in_thread(container_profiles.default_profile):
        return spec._replace(apparmor=profile)
    if names := await in_thread(_profiles_for_image, spec):
        text = f"The host's AppArmor profile {', '.join(names)} confines a program of this image"
        emit("HostAppArmorProfile", f"{text}. Fix: {CONTAINERS_COMMAND}")
    return spec


def _require_engines_profile() -> str:
    if profile := container_profiles.engines_profile():
        return profile
    names = " nor ".join(ENGINES_PROFILES)
    text = f"no default AppArmor profile can be applied: neither {names}"
    raise StartError("CreateContainerError", text)


def _profiles_for_image(spec: Spec) -> list[str]:
    """Return the host's profiles that attach to a file of the container's image."""
    image = image_tree([Path(layer) for layer in spec.layers], REAL_OWNERS)
    return [
        name
        for name, paths in container_profiles.attaching_profiles()
        if any(_has_file(image, path) for path in paths)
    ]


def _has_file(image: FileTree, path: str) -> bool:
    """Return whether a file is at exactly this path, since AppArmor resolves symlinks first."""
    try:
        node = image.get(path)
    except PermissionError:  # a directory of another user, on a rootless node
        return False
    return node is not None and node.kind == "file"

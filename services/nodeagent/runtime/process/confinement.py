"""Adds a container's security context to its `Spec`, from which `pybernetes.engine` runs it."""

import json
from collections.abc import Mapping
from dataclasses import fields
from typing import Any

from pybernetes.engine.seccomp import NO_FILTER, compiled
from pybernetes.engine.seccomp_default import runtime_default
from pybernetes.engine.spec import Spec

from ...config import Config
from ...core.pods.capabilities import capabilities, numbers
from ...core.pods.security import RUNTIME_DEFAULT, UNCONFINED
from ..protocol import ContainerConfig, SandboxConfig, StartError
from ..refusals import refuse_apparmor, refuse_root, seccomp_text
from .files import SandboxRecord


def with_security(
    spec: Spec, node: Config, sandbox: SandboxRecord, config: ContainerConfig
) -> Spec:
    """Return `spec` with the container's security context, except for AppArmor (`apparmor.py`).

    Raises StartError if it is not allowed.
    """
    security = config.security
    refuse_root(_sandbox_config(sandbox), config, image_user=spec.user)
    refuse_apparmor(config)
    seccomp_json = seccomp_text(node, security.seccomp)
    granted = capabilities(config.security)
    try:
        if security.seccomp == RUNTIME_DEFAULT:
            seccomp_json = json.dumps(runtime_default(granted))
        seccomp = NO_FILTER if security.seccomp == UNCONFINED else compiled(seccomp_json, granted)
    except ValueError as error:
        raise StartError("CreateContainerError", str(error)) from error
    return spec._replace(
        privileged=security.privileged,
        capabilities=None if security.privileged else numbers(granted),  # None means all
        no_new_privileges=security.no_new_privileges,
        read_only_root=security.read_only_root,
        masked_proc=security.masked_proc,
        seccomp=seccomp.program,
        seccomp_flags=seccomp.flags,
    )


def _sandbox_config(sandbox: Mapping[str, Any]) -> SandboxConfig:
    """Return the SandboxConfig whose fields a sandbox's record contains."""
    names = {field.name for field in fields(SandboxConfig)} & sandbox.keys()
    return SandboxConfig(**{name: sandbox[name] for name in names})

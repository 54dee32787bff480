"""Runs our API server as the `kube-apiserver` of controller-runtime's envtest.

Its arguments are `VERSION FLAGS...`. kube-apiserver's flags and defaults are converted to our
`Config`; a flag that we cannot honour is ignored with a warning.
"""

import gc
import os
import sys
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial

from pybernetes.component import config as configuration
from pybernetes.machinery import releases
from pybernetes.services.apiserver.config import Config

from . import flags, program

PROGRAM = "kube-apiserver"
CONTROLLERS_VARIABLE = "PYBERNETES_ENVTEST_CONTROLLERS"
"""The environment variable that names the controllers to run in this process, if any."""
DEFAULTS = {
    "addons": "false",
    "enable-bootstrap-token-auth": "false",
    "service-cluster-ip-range": "10.0.0.0/24",
}
"""Where kube-apiserver's defaults differ from ours."""


def configure(version: str, arguments: Sequence[str], warnings: list[str]) -> Config:
    """Convert kube-apiserver's arguments to our settings. Raises ValueError.

    A message for each ignored flag is appended to `warnings`.
    """
    values_by_flag = {flag: [value] for flag, value in DEFAULTS.items()} | flags.parse(arguments)
    if "authentication-config" not in values_by_flag:  # its `anonymous` field excludes the flag
        values_by_flag.setdefault("anonymous-auth", ["true"])
    if "authorization-config" not in values_by_flag:
        values_by_flag.setdefault("authorization-mode", ["AlwaysAllow"])
    if directory := flags.take(values_by_flag, "cert-dir"):
        values_by_flag.setdefault("tls-cert-file", [os.path.join(directory, "apiserver.crt")])
        values_by_flag.setdefault(
            "tls-private-key-file", [os.path.join(directory, "apiserver.key")]
        )
    if "tls-cert-file" not in values_by_flag:
        raise ValueError("--cert-dir or --tls-cert-file is required")
    if flags.take(values_by_flag, "insecure-port", "0") != "0":
        raise ValueError("--insecure-port was removed in Kubernetes 1.24")
    # Our server enables NodeRestriction by default, and kube-apiserver does not.
    if "NodeRestriction" not in ",".join(values_by_flag.get("enable-admission-plugins", ())):
        values_by_flag.setdefault("disable-admission-plugins", []).append("NodeRestriction")
    minor = releases.minor_of(
        flags.take(values_by_flag, "emulated-version", version).removeprefix("kube=")
    )
    values_by_flag["emulated-version"] = [f"1.{minor}"]
    values_by_flag["feature-gates"] = [
        *releases.upstream_defaults(f"1.{minor}"),
        *_settable_gates(minor, flags.take_list(values_by_flag, "feature-gates"), warnings),
    ]
    warnings += _api_warnings(
        releases.Release(minor), flags.take_list(values_by_flag, "runtime-config")
    )
    warnings += _drop_fixed_flags(values_by_flag)
    our_arguments = [*flags.for_service(Config, values_by_flag, warnings)]
    config = configuration.parse(Config, PROGRAM, our_arguments, {})
    if controller_names := _requested_controllers():
        from pybernetes.services.controller.config import Config as ControllerConfig

        with configuration.checking(CONTROLLERS_VARIABLE, ",".join(controller_names)):
            ControllerConfig(controllers=controller_names)  # built only to reject unknown names
    return replace(config, grpc_listen=config.listen)


def _requested_controllers() -> tuple[str, ...]:
    return tuple(os.environ.get(CONTROLLERS_VARIABLE, "").replace(",", " ").split())


def _settable_gates(minor: int, entries: Sequence[str], warnings: list[str]) -> Iterator[str]:
    """Yield the feature gates that we can set."""
    for entry in entries:
        gate, _, value = entry.removeprefix("kube:").partition("=")
        if value.lower() not in ("true", "false"):
            raise ValueError(f"--feature-gates: Invalid value: {entry!r}: must be NAME=true|false")
        if problem := releases.gate_problem(minor, gate, value.lower() == "true"):
            warnings.append(f"--feature-gates={entry} is ignored: {problem}")
        else:
            yield f"{gate}={value.lower()}"


def _api_warnings(release: releases.Release, entries: Sequence[str]) -> Iterator[str]:
    """Yield a warning for each entry of --runtime-config that would change the served APIs."""
    if not entries:
        return
    from pybernetes.schema import scheme

    served = {"api/ga", "api/v1"}
    for definition in scheme.load().resources():
        resource = definition.resource
        if release.serves(resource.group, resource.plural, resource.version):
            served |= {resource.api_version, f"{resource.api_version}/{resource.plural}"}
    for entry in entries:
        api, _, value = entry.partition("=")
        if (api in served or api == "api/all") and value == "false":
            yield f"--runtime-config={entry} is ignored: APIs cannot be disabled"
        elif api not in served and value != "false":
            yield f"--runtime-config={entry} is ignored: alpha and beta APIs are not served"


def _drop_fixed_flags(values_by_flag: flags.Flags) -> Iterator[str]:
    """Remove the flags of which we support only one value; yield a warning for any other value."""
    if flags.take(values_by_flag, "allow-privileged", "true") != "true":
        yield "--allow-privileged=false is ignored: privileged containers are always allowed"
    signing_key = values_by_flag.get("service-account-signing-key-file", [""])[-1]
    for file in values_by_flag.pop("service-account-key-file", ()):
        # A file with the signing key's name and another extension is taken to be its public half.
        if os.path.splitext(file)[0] != os.path.splitext(signing_key)[0]:
            yield f"--service-account-key-file={file} is ignored: the signing key verifies tokens"
    issuers = values_by_flag.get("service-account-issuer", [])
    if len(issuers) > 1:
        yield f"--service-account-issuer takes one value: using {issuers[0]}"
        del issuers[1:]


def _serve(config: Config) -> int:
    from pybernetes.component.run import run_with
    from pybernetes.services.apiserver.workers import first

    start = first.start  # starts the API server's first worker in this process
    controller_names = _requested_controllers()
    # `controllers.start` wraps the server's start. It also creates a client CA, so it is used even
    # without controllers if no such CA was given.
    if controller_names or config.tls_ca is None:
        from . import controllers

        start = partial(controllers.start, controller_names)
    # `program.run` has disabled the garbage collector for the imports.
    gc.freeze()
    gc.enable()
    return run_with(PROGRAM, config, start)


def main(version: str, *arguments: str) -> int:
    """Run until SIGTERM; return the exit code."""
    if arguments == ("--version",):
        print("Kubernetes", releases.parse(version).git_version)
        return 0
    return program.run(PROGRAM, partial(configure, version, arguments), _serve)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

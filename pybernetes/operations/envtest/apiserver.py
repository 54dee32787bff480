"""Runs our API server as the `kube-apiserver` of controller-runtime's envtest.

Its arguments are `VERSION FLAGS...`. kube-apiserver's flags and defaults are converted to our
`Config`. The program fails for a version or a flag that we cannot honour.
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

from .. import upstream_flags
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


def configure(version: str, arguments: Sequence[str]) -> Config:
    """Convert kube-apiserver's arguments to our settings. Raises ValueError."""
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
    gates = flags.take_list(values_by_flag, "feature-gates")
    problems: list[str] = []
    values_by_flag["feature-gates"] = [
        *releases.upstream_defaults(f"1.{minor}"),
        *_settable_gates(minor, gates, problems),
    ]
    for entry in flags.take_list(values_by_flag, "runtime-config"):
        if problem := upstream_flags.runtime_config_problem(minor, entry):
            problems.append(f"--runtime-config={entry}: {problem}")
    problems += _service_account_problems(values_by_flag)
    values_by_flag.pop("service-account-key-file", None)
    our_arguments = [*flags.for_service(Config, values_by_flag, upstream_flags.APISERVER, problems)]
    flags.refuse(problems)
    config = configuration.parse(Config, PROGRAM, our_arguments, {})
    if controller_names := _requested_controllers():
        from pybernetes.services.controller.config import Config as ControllerConfig

        with configuration.checking(CONTROLLERS_VARIABLE, ",".join(controller_names)):
            ControllerConfig(controllers=controller_names)  # built only to reject unknown names
    return replace(config, grpc_listen=config.listen)


def _requested_controllers() -> tuple[str, ...]:
    return tuple(os.environ.get(CONTROLLERS_VARIABLE, "").replace(",", " ").split())


def _settable_gates(minor: int, entries: Sequence[str], problems: list[str]) -> Iterator[str]:
    """Yield the feature gates that we can set, and add a problem for each other."""
    for entry in entries:
        gate, _, value = entry.removeprefix("kube:").partition("=")
        if value.lower() not in ("true", "false"):
            raise ValueError(f"--feature-gates: Invalid value: {entry!r}: must be NAME=true|false")
        if problem := releases.gate_problem(minor, gate, value.lower() == "true"):
            problems.append(f"--feature-gates={entry}: {problem}")
        else:
            yield f"{gate}={value.lower()}"


def _service_account_problems(values_by_flag: flags.Flags) -> Iterator[str]:
    """Yield a problem for each key or issuer other than the one that signs tokens."""
    signing_key = values_by_flag.get("service-account-signing-key-file", [""])[-1]
    for file in values_by_flag.get("service-account-key-file", ()):
        # A file with the signing key's name and another extension is taken to be its public half.
        if os.path.splitext(file)[0] != os.path.splitext(signing_key)[0]:
            yield f"--service-account-key-file={file}: only the signing key verifies tokens"
    issuers = list(dict.fromkeys(values_by_flag.get("service-account-issuer", ())))
    for issuer in issuers[1:]:
        yield f"--service-account-issuer={issuer}: there is only one issuer, {issuers[0]}"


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
        try:
            print("Kubernetes", releases.parse(version).git_version)
        except ValueError as error:
            print(error, file=sys.stderr)
            return 2
        return 0
    return program.run(PROGRAM, partial(configure, version, arguments), _serve)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))

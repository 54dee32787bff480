"""`pybernetes rotate start` and `finish`, which replace a cluster's CAs and its token key."""

import argparse
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from pybernetes.cluster import hints
from pybernetes.cluster.pki import phases, renewal, rotation_state
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.machinery.errors import ApiError
from pybernetes.primitives.phrases import format_names

from .arguments import Commands, data_dir, running_control_plane, seconds

if TYPE_CHECKING:
    from pybernetes.operations.rotation.procedure import Procedure

TIMEOUT_S = 120
ROTATABLE_KEYS = ("ca", "store-ca", "service-account-key")


def add_command(commands: Commands) -> None:
    help = "Replace the CAs and the service account key without downtime."
    # A subcommand is required, so `rotate` alone never runs the handler that is given here.
    steps = Commands(commands.add_for_cluster("rotate", _start, help))
    help = "Sign with new keys, and reissue certificates and tokens. The old keys stay trusted."
    start = steps.add_for_cluster("start", _start, help, is_nested=True)
    start.add_argument(
        "--only",
        action="append",
        choices=ROTATABLE_KEYS,
        metavar="KEY",
        help=f"what to rotate: {', '.join(ROTATABLE_KEYS)}; repeatable (default: all)",
    )
    help = "Stop trusting the old keys, unless something is known to depend on them."
    finish = steps.add_for_cluster("finish", _finish, help, is_nested=True)
    mode = finish.add_mutually_exclusive_group()
    mode.add_argument(
        "--dry-run", action="store_true", help="only list what depends on the old keys"
    )
    mode.add_argument(
        "--force", action="store_true", help="finish even if pods, nodes or Secrets do"
    )
    for parser in (start, finish):
        parser.add_argument(
            "--timeout",
            type=seconds,
            default=TIMEOUT_S,
            metavar="SECONDS",
            help=f"how long to wait for each step (default {TIMEOUT_S})",
        )


def _start(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.rotation import dependents

    spec = _rotatable_cluster(arguments)
    requested_keys = tuple(key for key in ROTATABLE_KEYS if key in (arguments.only or ()))
    # Only store-ca can be missing.
    if not set(requested_keys) <= set(rotation_state.keys_of(spec)):
        raise ClusterError("--only store-ca: this cluster uses an external etcd, with its own CA")

    async def start(procedure: "Procedure") -> int:
        state = await procedure.start(requested_keys, default=rotation_state.keys_of(spec))
        print(f"The new keys are in use: {', '.join(state.keys)}. The old ones are still trusted.")
        print("\nNext:")
        if phases.CA in state.keys:
            print(f"- Replace all copies of {spec.kubeconfig}, and other client certificates.")
            print("- Restart the pods that call the API: most clients read ca.crt only once.")
        if phases.STORE_CA in state.keys:
            print(f"- Replace all copies of the files in {spec.pki / 'etcd'}.")
        if phases.TOKEN_KEY in state.keys:
            secrets = await procedure.token_secrets()
            secret_names = [
                f"{secret.metadata.namespace}/{secret.metadata.name}" for secret in secrets
            ]
            secrets_clause = ""
            if secret_names:
                names = format_names(secret_names, dependents.NAMES_MAX)
                secrets_clause = f", or were copied from the Secrets {names}"
            print(f"- Replace tokens that came from `kubectl create token`{secrets_clause}.")
        print(hints.for_cluster("- Run `pybernetes rotate finish`.", spec.data_dir))
        return 0

    return _run_step(spec, arguments, start)


def _finish(arguments: argparse.Namespace) -> int:
    async def finish(procedure: "Procedure") -> int:
        dependent_lines = "".join(f"\n- {dependent}" for dependent in await procedure.dependents())
        if dependent_lines and not arguments.force:
            advice = "" if arguments.dry_run else "\nTo finish anyway, add --force."
            raise ClusterError(f"the old keys may still be needed:{dependent_lines}{advice}")
        if arguments.dry_run:
            print("Nothing in the cluster is known to depend on the old keys.")
            return 0
        if dependent_lines:
            print(
                hints.for_cluster(f"These may stop working:{dependent_lines}", data_dir(arguments))
            )
        state = await procedure.finish()
        print(f"The old keys are no longer trusted: {', '.join(state.keys)}. Take a new backup.")
        return 0

    return _run_step(_rotatable_cluster(arguments), arguments, finish)


def _rotatable_cluster(arguments: argparse.Namespace) -> ClusterSpec:
    """Return the spec of the selected running cluster. Raises ClusterError if a CA has expired."""
    spec = running_control_plane(arguments)
    if renewal.has_expired({"ca": renewal.expiry(spec)["ca_expires"]}):
        raise ClusterError("a CA has expired; replace the CAs offline (docs/security.md)")
    return spec


def _run_step(
    spec: ClusterSpec, arguments: argparse.Namespace, step: Callable[["Procedure"], Awaitable[int]]
) -> int:
    """Connect to the cluster, and call `step` with the `Procedure` that performs the rotation."""
    import asyncio

    from pybernetes.operations.rotation.procedure import connect

    async def run() -> int:
        async with connect(spec, arguments.timeout) as procedure:
            return await step(procedure)

    try:
        return asyncio.run(run())
    except ApiError as error:
        raise ClusterError(f"{error.message}; run this command again to continue") from error

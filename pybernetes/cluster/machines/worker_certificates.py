"""Issues a worker's certificates. Its private keys never leave it, and it has no CA key."""

from collections.abc import Mapping
from datetime import timedelta

from pybernetes.machinery.errors import BadRequest

from .. import pki, plan
from ..spec import ClusterSpec
from .client import CA


def renew(worker: ClusterSpec, id: str, files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return replacements for those of a worker's `files` that need one. Raises BadRequest.

    `worker` is this machine's spec with the worker's name and subnet.
    """
    bundle = (worker.pki / CA).read_bytes()
    replaced = {} if files.get(CA) == bundle else {CA: bundle}
    ca, lifetime = pki.make_ca(worker.pki), timedelta(seconds=worker.certificate_lifetime_s)
    for each in plan.worker_certificates(worker, id):
        name = f"{each.file_name}.crt"
        try:
            pem = pki.reissue(
                ca, each.user, each.groups, each.hosts, files.get(name, b""), lifetime
            )
        except ValueError as error:
            raise BadRequest(f"{name} is not a certificate or a public key") from error
        if pem is not None:
            replaced[name] = pem
    return replaced

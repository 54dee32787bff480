"""Issues a worker's certificates. Its private keys never leave it, and it has no CA key."""

from collections.abc import Mapping
from datetime import timedelta

from pybernetes.cluster import plan
from pybernetes.cluster.pki import issuer, rotation_state, subjects
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.errors import BadRequest

from .client import CA


def renew(worker: ClusterSpec, id: str, files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return replacements for those of a worker's `files` that need one. Raises BadRequest.

    `worker` is this machine's spec with the worker's name and subnet. An empty replacement asks
    the worker for a new key.
    """
    # read first: the files read afterwards may be newer, but never older
    state = rotation_state.load(worker)
    is_ahead = _serial(files.get(plan.ROTATION, b"")) == state.serial + 1
    if files.get(CA) and (state.files or is_ahead):  # a joining worker has no CA, and cannot wait
        return {}  # this machine is about to install the phase
    bundle = (worker.pki / CA).read_bytes()
    replaced = {} if files.get(CA) == bundle else {CA: bundle}
    ca = issuer.make_ca(worker.pki)
    lifetime = timedelta(seconds=worker.certificate_lifetime_s)
    for each in subjects.worker_certificates(worker, id):
        name = f"{each.file_name}.crt"
        try:
            old = files.get(name, b"")
            if issuer.has_other_issuer(old, ca):  # its key may have leaked with the old CA's
                pem: bytes | None = b""
            else:
                pem = issuer.reissue(ca, each.user, each.groups, each.hosts, old, lifetime)
        except ValueError as error:
            raise BadRequest(f"{name} is not a certificate or a public key") from error
        if pem is not None:
            replaced[name] = pem
    phase = rotation_state.encode(state) if state.serial else b""
    if all(replaced.values()) and not state.files and files.get(plan.ROTATION, phase) != phase:
        replaced[plan.ROTATION] = phase
    return replaced


def _serial(rotation: bytes) -> int:
    try:
        return rotation_state.decode(rotation).serial
    except ValueError:  # the rotation state is missing or corrupt
        return 0

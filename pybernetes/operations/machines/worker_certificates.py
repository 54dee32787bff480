"""Issues a worker's certificates, on a control-plane machine.

A worker has no CA key, and its private keys never leave it. It regularly sends its public files:
certificates or public keys, the CA bundle, and the state of the latest key rotation. The response
has the files that it must replace.
"""

from collections.abc import Mapping
from datetime import timedelta

from pybernetes.cluster.pki import issuer, layout, rotation_state, subjects
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.errors import BadRequest

from .client import CA


def renew(worker: ClusterSpec, id: str, files: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return replacements for those of a worker's `files` that need one. Raises BadRequest.

    `files` and the result map file names to contents. An empty replacement asks the worker for a
    new key. `worker` is this machine's spec with the worker's name and subnet, so `worker.pki` is
    this machine's own certificate directory. `id` identifies the worker.
    """
    # The state is read first, so that the CA's files may be newer than it, but never older.
    state = rotation_state.load(worker)
    is_installing_phase = bool(state.files)
    is_worker_ahead = _serial(files.get(layout.ROTATION, b"")) == state.serial + 1
    can_worker_wait = bool(files.get(CA))  # a joining worker has no CA yet
    if can_worker_wait and (is_installing_phase or is_worker_ahead):
        return {}  # this machine's files are about to change to the rotation's next phase
    bundle = (worker.pki / CA).read_bytes()
    replacements = {} if files.get(CA) == bundle else {CA: bundle}
    replacements |= _renew_certificates(worker, id, files)
    encoded_state = rotation_state.encode(state) if state.serial else b""
    # The worker gets the new phase last, once it has all the keys and certificates for it.
    needs_new_key = not all(replacements.values())
    has_other_phase = files.get(layout.ROTATION, encoded_state) != encoded_state
    if has_other_phase and not needs_new_key and not is_installing_phase:
        replacements[layout.ROTATION] = encoded_state
    return replacements


def _renew_certificates(
    worker: ClusterSpec, id: str, files: Mapping[str, bytes]
) -> dict[str, bytes]:
    """Return the worker's new certificates by file name; empty for one that needs a new key."""
    ca = issuer.make_ca(worker.pki)
    lifetime = timedelta(seconds=worker.certificate_lifetime_s)
    renewed = {}
    for subject in subjects.worker_certificates(worker, id):
        name = f"{subject.file_name}.crt"
        old = files.get(name, b"")
        try:
            if issuer.has_other_issuer(old, ca):  # its key may have leaked with the old CA's
                renewed[name] = b""
                continue
            pem = issuer.reissue(ca, subject.user, subject.groups, subject.hosts, old, lifetime)
        except ValueError as error:
            raise BadRequest(f"{name} is not a certificate or a public key") from error
        if pem is not None:  # otherwise the old certificate is still good
            renewed[name] = pem
    return renewed


def _serial(rotation: bytes) -> int:
    """Return the serial number of a rotation state, which grows with each phase."""
    try:
        return rotation_state.decode(rotation).serial
    except ValueError:  # the rotation state is missing or corrupt
        return 0

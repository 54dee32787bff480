"""Generates the new keys of a rotation, and installs its phases on a control-plane machine.

The functions block, so async callers run them in a thread.
"""

from pybernetes.component.clock import SystemClock
from pybernetes.machinery import timestamps

from ..spec import ClusterError, ClusterSpec
from . import certificates, issuer, phases, rotation_state
from .layout import CA_NAMES
from .phases import State


def begin(spec: ClusterSpec, state: State, keys: tuple[str, ...]) -> State:
    """Generate new keys, and return the first phase of their rotation.

    `keys` names what to rotate: CAs, the service account key, or both. Raises ClusterError,
    OSError.
    """
    now = SystemClock().now()
    new_files: dict[str, str] = {}
    for key_name in keys:
        # The service account key is one file. A CA, which has a directory, is three files instead,
        # listed here in the order of `phases.FILES`.
        pems: tuple[bytes, ...] = (issuer.new_signing_key(),)
        if (directory := phases.CA_DIRECTORIES.get(key_name)) is not None:
            # The name differs from the old CA's, so that no verifier has to choose between them.
            name = f"{CA_NAMES[directory.rstrip('/')]}-{now:%Y%m%d%H%M%S}-{state.serial + 1}"
            old_ca = issuer.make_ca(spec.pki / directory)
            private_key, certificate, cross_signed = issuer.successor(old_ca, name, now)
            pems = (private_key, cross_signed, certificate)
        new_files.update(zip(phases.FILES[key_name], map(bytes.decode, pems), strict=True))
    return phases.begin(state, keys, new_files, timestamps.format(now))


def install(spec: ClusterSpec, state: State | None = None) -> State:
    """Install a phase unless this machine has a later one, and reissue outdated certificates.

    Without `state`, this only completes an interrupted installation. Returns the phase that the
    machine is then in, including the content of all key files. Raises ClusterError, OSError.
    """
    with certificates.locked(spec):
        if state is not None and state.serial > rotation_state.load(spec).serial:
            rotation_state.save(spec, state)
        try:
            certificates.update(spec)
        except ValueError as error:
            raise ClusterError(f"cannot issue certificates: {error}") from error
        return rotation_state.with_files(spec)

"""Key rotation: its on-disk phases, their encryption, and the preconditions of the last phase."""

import base64
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import msgspec
import pytest
from cryptography import x509

from pybernetes.api.core_v1 import Node, Pod, Secret
from pybernetes.cluster.pki import issuer, layout, phases, rotation_keys, rotation_state, sealing
from pybernetes.cluster.pki.phases import State
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.contracts import local_volumes, node_agents
from pybernetes.machinery import timestamps
from pybernetes.operations.machines import worker_certificates
from pybernetes.operations.rotation import dependents
from pybernetes.services.apiserver.auth.signing import Signer

NOW = "2030-01-01T00:00:00Z"


@pytest.fixture
def spec(tmp_path: Path) -> ClusterSpec:
    cluster_spec = ClusterSpec(tmp_path)
    for directory, name in layout.CA_NAMES.items():
        issuer.make_ca(cluster_spec.pki / directory, name=name)
    issuer.make_signing_key(cluster_spec.pki / layout.SIGNING_KEY)
    return cluster_spec


def rotation(spec: ClusterSpec) -> list[State]:
    """Return the state before a rotation, and its four phases."""
    states = [rotation_state.with_files(spec)]
    states.append(rotation_keys.begin(spec, states[0], rotation_state.keys_of(spec)))
    while states[-1].phase != phases.DONE:
        states.append(phases.advance(states[-1], NOW))
    return states


def write(spec: ClusterSpec, state: State) -> None:
    rotation_state.save(spec, state)
    with rotation_state.installing(spec):
        assert rotation_state.installed(spec) == state.serial - 1
    assert rotation_state.installed(spec) == state.serial


def test_signing_ca_certificate_matches_its_key_after_every_write(spec: ClusterSpec) -> None:
    before, *states = rotation(spec)
    for state in states:
        for name in phases.FILES[phases.CA]:
            if state.files[name]:
                (spec.pki / name).write_text(state.files[name])
            ca = issuer.make_ca(spec.pki)
            assert ca.key.public_key() == ca.certificate.public_key()
        write(spec, state)
        assert bool(issuer.make_ca(spec.pki).chain) == (state.phase == phases.SIGN)
    remaining = "".join(file.read_text() for file in spec.pki.rglob("*") if file.is_file())
    assert [name for name, pem in before.files.items() if pem and pem in remaining] == []


def test_only_a_machine_in_the_previous_phase_can_decrypt_the_next(spec: ClusterSpec) -> None:
    states = rotation(spec)
    for before, state in zip(states, states[1:], strict=False):  # noqa: RUF007
        sealed = sealing.seal(state)
        assert sealing.unseal(sealed, before.files["ca.key"]) == state
        changed = sealed[:-1] + bytes([sealed[-1] ^ 1])
        assert sealing.unseal(changed, before.files["ca.key"]) is None
    assert sealing.unseal(b"", states[0].files["ca.key"]) is None
    assert sealing.unseal(sealing.seal(states[-1]), states[0].files["ca.key"]) is None
    assert sealing.unseal(sealing.seal(states[1]), states[-1].files["ca.key"]) is None


def test_the_ca_of_an_external_etcd_is_not_rotated(spec: ClusterSpec) -> None:
    states = rotation(replace(spec, etcd_servers="https://etcd:2379"))
    assert states[-1].keys == ("ca", "service-account-key")
    assert states[-1].files["etcd/ca.crt"] == states[0].files["etcd/ca.crt"]


def test_a_damaged_state_file_is_reported(spec: ClusterSpec) -> None:
    (spec.pki / layout.ROTATION).write_text("[]")
    with pytest.raises(ClusterError, match=r"rotation\.json is damaged"):
        rotation_state.load(spec)


def test_a_worker_needs_new_keys_and_never_returns_to_an_earlier_phase(
    spec: ClusterSpec, tmp_path: Path
) -> None:
    _, trust, sign, *_ = rotation(spec)
    worker = replace(spec, machine="w")
    key = issuer.public_key(tmp_path / "key")
    public = {"node-1.crt": key, "proxy.crt": key}
    write(spec, trust)
    files = worker_certificates.renew(worker, "id", {**public, layout.ROTATION: b""})
    assert worker_certificates.renew(worker, "id", files) == {}
    write(spec, sign)
    response = worker_certificates.renew(worker, "id", files)
    assert response == {
        "ca.crt": sign.files["ca.crt"].encode(),
        "node-1.crt": b"",
        "proxy.crt": b"",
    }
    files |= worker_certificates.renew(worker, "id", files | public)
    assert rotation_state.decode(files[layout.ROTATION]).phase == phases.SIGN
    write(spec, trust)  # as on a control-plane machine that is behind
    assert worker_certificates.renew(worker, "id", files) == {}


def node(name: str, annotations: dict[str, str]) -> Node:
    metadata = {"name": name, "annotations": {local_volumes.ROOT: "/data", **annotations}}
    return msgspec.convert({"metadata": metadata}, Node)


def pod(name: str, started_at: str) -> Pod:
    sources = [{"serviceAccountToken": {"path": "t"}}, {"configMap": {"name": "kube-root-ca.crt"}}]
    container = {"name": "main", "state": {"running": {"startedAt": started_at}}}
    tree = {
        "metadata": {"name": name, "namespace": "ns"},
        "spec": {"volumes": [{"name": "access", "projected": {"sources": sources}}]},
        "status": {"containerStatuses": [container]},
    }
    return msgspec.convert(tree, Pod)


def secret(name: str, token: str) -> Secret:
    data = {"token": base64.b64encode(token.encode()).decode()}
    return msgspec.convert({"metadata": {"name": name, "namespace": "ns"}, "data": data}, Secret)


def test_objects_that_depend_on_the_old_keys_are_listed(spec: ClusterSpec) -> None:
    signer = Signer(spec.pki / layout.SIGNING_KEY)
    sign = rotation(spec)[2]
    secrets = [secret("old", signer.sign({})), secret("empty", "")]
    write(spec, sign)
    secrets.append(secret("new", signer.sign({})))
    new_ca = x509.load_pem_x509_certificate(sign.files["ca.crt"].encode()).subject
    refreshed = {node_agents.TOKENS_REFRESHED: signer.key_id}
    nodes = [
        node("own", refreshed),
        node("down", {}),
        node("joined", {**refreshed, node_agents.CA: "pybernetes"}),
        node("rejoined", {**refreshed, node_agents.CA: new_ca.rfc4514_string()[3:]}),
    ]
    pods = [pod("before", "2029-12-31T23:59:59Z"), pod("after", NOW)]

    def dependent_names(after: timedelta) -> list[str]:
        now = timestamps.parse(NOW) + after
        affected = dependents.find(sign, ("own", "down"), nodes, pods, secrets, now)
        return [each.partition(": ")[2].partition(". ")[0] for each in affected]

    assert dependent_names(timedelta()) == ["joined", "ns/before", "down", "ns/old", "ns/before"]
    assert dependent_names(timedelta(hours=1)) == ["joined", "ns/before", "down", "ns/old"]

"""The soak test's upgrades, rotations and planned restarts. Each verifies its own result."""

import os
import socket
import ssl
from collections.abc import Callable
from http.client import HTTPException
from pathlib import Path

import orjson

from pybernetes.cluster import control
from pybernetes.machinery.resource import Json
from pybernetes.operations.faults import service_faults
from tests.support.custom_resources import DEFINITIONS
from tests.support.local_cluster import LocalCluster, run
from tests.support.waiting import STALL_S, until

from . import manifests
from .api import CORE, Api
from .manifests import GROUP, Programs
from .streams import read_token

SECRET_BYTES = 1 << 20
NOTE_BYTES = (3 << 19) - 2_000
"""The limits of a Secret's data, and of a stored object less its metadata."""
LARGE_SECRETS = 4

SECRETS = f"{CORE}/secrets"


def _retry(attempt: Callable[[], object], what: str) -> None:
    until(attempt, what=what, ignoring=(AssertionError, OSError, HTTPException))


def write_keys(directory: Path, *keys: int) -> Path:
    """Replace the EncryptionConfiguration; return its file."""
    scratch = directory / "encryption.new"
    scratch.write_bytes(orjson.dumps(manifests.encryption(keys)))
    return scratch.replace(directory / "encryption.json")


class Maintenance:
    """An administrator's activities, and their state between rounds."""

    def __init__(self, cluster: LocalCluster, api: Api, directory: Path) -> None:
        self.certificates: set[str] = set()
        """Every serving certificate that the API server has presented."""
        self.tokens: set[str] = set()
        """Every service account token that was valid when it was used."""
        self._cluster = cluster
        self._api = api
        self._directory = directory
        self._key = self._version = 1
        self._large: dict[str, Json] = {}

    def prepare(self, programs: Programs) -> None:
        """Create the objects that the rounds use."""
        manifests.write_chart(self._directory / "chart", programs)
        self._api.apply(DEFINITIONS, manifests.crd(self._version))
        self._api.apply(SECRETS, manifests.secret("probe", b"kept"))
        note = manifests.note(self._version, "kept", "kept")
        _retry(lambda: self._api.apply(self._notes, note), "the CRD is served")
        self.upgrade_release()

    def upgrade_release(self) -> None:
        """Run `helm upgrade`, and reach the new revision through its Service."""
        homes = {f"HELM_{each}_HOME": str(self._directory / "helm") for each in ("CACHE", "CONFIG")}
        output = run(
            *("helm", "upgrade", "--install", "web", self._directory / "chart", "--output=json"),
            "--wait",
            "--history-max=3",
            f"--timeout={STALL_S:.0f}s",
            env={**self._cluster.environment, **homes},
        )
        revision = str(orjson.loads(output)["version"]).encode()
        address = self._api.get(f"{CORE}/services/web")["spec"]["clusterIP"]

        def is_served() -> bool:
            with socket.create_connection((address, manifests.WEB_PORT), timeout=5) as connection:
                connection.sendall(b"?")
                return connection.recv(100) == revision

        _retry(is_served, "the Service answers with the new revision")

    def change_crd_version(self) -> None:
        """Add a storage version, migrate the objects, and remove the old version."""
        old = self._version
        new = self._version + 1
        self._api.apply(DEFINITIONS, manifests.crd(old, new))
        self._version = new
        _retry(lambda: self._api.get(self._notes), "the new version is served")
        for each in self._api.get(self._notes)["items"]:
            self._api.put(self._notes, each)
        self._api.send(
            "PATCH",
            f"{DEFINITIONS}/notes.{GROUP}/status",
            {"status": {"storedVersions": [f"v{new}"]}},
            Content_Type="application/merge-patch+json",
        )
        self._api.apply(DEFINITIONS, manifests.crd(new))
        self.check_data()

    def rotate_key(self) -> None:
        """Add an encryption key, write every Secret again, and remove the old key."""
        probe = self._api.get(f"{SECRETS}/probe")
        self._key += 1
        write_keys(self._directory, self._key, self._key - 1)
        _retry(lambda: self._api.put(SECRETS, probe) != probe, "the new key is in use")
        for each in self._api.get("/api/v1/secrets")["items"]:
            self._api.put(f"/api/v1/namespaces/{each['metadata']['namespace']}/secrets", each)
        write_keys(self._directory, self._key)

    def write_large_objects(self) -> None:
        """Write Secrets and a custom resource of the largest allowed size."""
        secrets = [
            manifests.secret(f"large-{number}", os.urandom(SECRET_BYTES))
            for number in range(LARGE_SECRETS)
        ]
        for each in secrets:
            self._api.apply(SECRETS, each)
        self._large = {each["metadata"]["name"]: each["data"] for each in secrets}
        note = manifests.note(self._version, "large", os.urandom(NOTE_BYTES // 2).hex())
        self._api.send("DELETE", f"{self._notes}?fieldSelector=metadata.name=large")
        self._api.create(self._notes, note)
        assert self._api.get(f"{self._notes}/large")["text"] == note["text"], (
            "the large note differs"
        )

    def use_credentials(self) -> None:
        """Authenticate with the pod's current token, and record the API server's certificate."""
        token = read_token(self._api)
        path = "/apis/authentication.k8s.io/v1/tokenreviews"
        status = self._api.send("POST", path, {"spec": {"token": token}})["status"]
        assert status.get("authenticated"), f"the pod's token is refused: {status}"
        self.tokens.add(token)
        self.certificates.add(ssl.get_server_certificate(("127.0.0.1", self._cluster.api_port)))

    def restart(self, name: str) -> None:
        """Kill a process, wait for its replacement, and check that nothing is lost."""
        spec = self._cluster.spec
        killed = service_faults.kill(spec, name)
        service_faults.resume(spec, name)

        def is_ready() -> bool:
            processes = next(control.statuses(spec, STALL_S))["processes"]
            return all(each["state"] == "ready" and each["pid"] != killed for each in processes)

        _retry(is_ready, f"{name} is ready again")
        _retry(lambda: self._api.get(self._notes), "the API server responds")
        self.check_data()

    def check_data(self) -> None:
        """Assert that the stored objects are readable and unchanged."""
        secrets = {
            each["metadata"]["name"]: each["data"] for each in self._api.get(SECRETS)["items"]
        }
        expected = {**self._large, "probe": manifests.secret("probe", b"kept")["data"]}
        changed = [name for name, data in expected.items() if secrets.get(name) != data]
        assert not changed, f"Secrets are lost or changed: {changed}"
        notes = {
            each["metadata"]["name"]: each["text"] for each in self._api.get(self._notes)["items"]
        }
        assert notes.get("kept") == "kept", "a custom resource is lost or changed"

    @property
    def _notes(self) -> str:
        return f"/apis/{GROUP}/v{self._version}/namespaces/default/notes"

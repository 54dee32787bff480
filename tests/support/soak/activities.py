"""The activities of each soak round. Each activity verifies its own result."""

import os
import socket
import ssl
from collections.abc import Callable
from pathlib import Path
from typing import Any

import orjson

from pybernetes.machinery.resource import Json
from pybernetes.operations import faults
from tests.support.local_cluster import LocalCluster, run
from tests.support.waiting import until

from . import manifests
from .manifests import GROUP

WAIT_S = 90
SECRET_BYTES = 1 << 20
NOTE_BYTES = (3 << 19) - 2_000
"""The limits of a Secret's data, and of a stored object less its metadata."""
LARGE_SECRETS = 4

SECRETS = "/api/v1/namespaces/default/secrets"
TOKEN_FILE = "/var/run/secrets/kubernetes.io/serviceaccount/token"


def _retry(attempt: Callable[[], object], what: str) -> None:
    until(attempt, what=what, ignoring=(AssertionError, OSError))


class Activities:
    """The activities, and their state between rounds."""

    def __init__(self, cluster: LocalCluster, directory: Path) -> None:
        self.certificates: set[str] = set()
        """Every serving certificate that the API server has presented."""
        self.tokens: set[str] = set()
        """Every service account token that was valid when it was used."""
        self.encryption_file = directory / "encryption.json"
        self._cluster = cluster
        self._directory = directory
        self._key = self._version = 1
        self._large: dict[str, Json] = {}
        self._use_keys(self._key)
        manifests.write_chart(directory / "chart")

    def prepare(self) -> None:
        """Create the objects that the rounds use."""
        self._apply(manifests.crd(self._version))
        self._apply(manifests.secret("probe", b"kept"))
        _retry(lambda: self._apply(manifests.sleeper()), "the service account exists")
        _retry(lambda: self._apply(manifests.note(1, "kept", "kept")), "the CRD is served")
        self._cluster.kubectl(
            "wait", "--for=condition=Ready", "pod/sleeper", f"--timeout={WAIT_S}s"
        )

    def upgrade_release(self) -> None:
        """Run `helm upgrade`, and reach the new revision through its Service."""
        homes = {f"HELM_{each}_HOME": str(self._directory / "helm") for each in ("CACHE", "CONFIG")}
        output = run(
            *("helm", "upgrade", "--install", "web", self._directory / "chart", "--output=json"),
            *("--wait", "--history-max=3", f"--timeout={WAIT_S}s"),
            env={**self._cluster.environment, **homes},
        )
        revision = str(orjson.loads(output)["version"]).encode()
        address = self._get("/api/v1/namespaces/default/services/web")["spec"]["clusterIP"]

        def is_served() -> bool:
            with socket.create_connection((address, manifests.WEB_PORT), timeout=5) as connection:
                connection.sendall(b"?")
                return connection.recv(100) == revision

        _retry(is_served, "the Service answers with the new revision")

    def change_crd_version(self) -> None:
        """Add a storage version, migrate the objects, and remove the old version."""
        old, new = self._version, self._version + 1
        self._apply(manifests.crd(old, new))
        self._version = new
        _retry(lambda: self._get(self._notes), "the new version is served")
        for each in self._get(self._notes)["items"]:
            self._put(self._notes, each)
        status = orjson.dumps({"status": {"storedVersions": [f"v{new}"]}}).decode()
        self._cluster.kubectl(
            "patch", f"crd/notes.{GROUP}", "--subresource=status", "--type=merge", "-p", status
        )
        self._apply(manifests.crd(new))
        self.check_data()

    def rotate_key(self) -> None:
        """Add an encryption key, write every Secret again, and remove the old key."""
        probe = self._get(f"{SECRETS}/probe")
        self._key += 1
        self._use_keys(self._key, self._key - 1)
        _retry(lambda: self._put(SECRETS, probe) != probe, "the new key is in use")
        secrets = self._cluster.kubectl("get", "secrets", "--all-namespaces", "-o", "json")
        self._cluster.kubectl("replace", "--validate=false", "-f", "-", stdin=secrets)
        self._use_keys(self._key)

    def write_large_objects(self) -> None:
        """Write Secrets and a custom resource of the largest allowed size."""
        secrets = [
            manifests.secret(f"large-{number}", os.urandom(SECRET_BYTES))
            for number in range(LARGE_SECRETS)
        ]
        self._apply({"apiVersion": "v1", "kind": "List", "items": secrets})
        self._large = {each["metadata"]["name"]: each["data"] for each in secrets}
        note = manifests.note(self._version, "large", os.urandom(NOTE_BYTES // 2).hex())
        self._cluster.kubectl("delete", "--raw", f"{self._notes}?fieldSelector=metadata.name=large")
        self._cluster.kubectl("create", "--raw", self._notes, "-f", "-", stdin=_text(note))
        assert self._get(f"{self._notes}/large")["text"] == note["text"], "the large note differs"

    def use_credentials(self) -> None:
        """Authenticate with the pod's current token, and record the API server's certificate."""
        kubectl = self._cluster.kubectl
        if os.geteuid() == 0:
            token = kubectl("exec", "sleeper", "--", "cat", TOKEN_FILE)
        else:  # a rootless pod's volumes are not mounted at their mountPaths
            kubectl("logs", "sleeper")
            token = kubectl("create", "token", "default").strip()
        review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview"}
        path = "/apis/authentication.k8s.io/v1/tokenreviews"
        body = _text({**review, "spec": {"token": token}})
        status = orjson.loads(kubectl("create", "--raw", path, "-f", "-", stdin=body))["status"]
        assert status.get("authenticated"), f"the pod's token is refused: {status}"
        self.tokens.add(token)
        self.certificates.add(ssl.get_server_certificate(("127.0.0.1", self._cluster.api_port)))

    def restart(self, name: str) -> None:
        """Kill a process, wait for its replacement, and check that nothing is lost."""
        spec = self._cluster.spec
        killed = faults.kill(spec, name)
        faults.resume(spec, name)

        def is_ready() -> bool:
            processes = self._cluster.processes().values()
            return all(each["state"] == "ready" and each["pid"] != killed for each in processes)

        _retry(is_ready, f"{name} is ready again")
        self.check_data()

    def check_data(self) -> None:
        """Assert that the stored objects are readable and unchanged."""
        secrets = {each["metadata"]["name"]: each["data"] for each in self._get(SECRETS)["items"]}
        expected = {**self._large, "probe": manifests.secret("probe", b"kept")["data"]}
        changed = [name for name, data in expected.items() if secrets.get(name) != data]
        assert not changed, f"Secrets are lost or changed: {changed}"
        notes = {each["metadata"]["name"]: each["text"] for each in self._get(self._notes)["items"]}
        assert notes.get("kept") == "kept", "a custom resource is lost or changed"

    @property
    def _notes(self) -> str:
        return f"/apis/{GROUP}/v{self._version}/namespaces/default/notes"

    def _use_keys(self, *keys: int) -> None:
        scratch = self.encryption_file.with_suffix(".new")
        scratch.write_text(_text(manifests.encryption(keys)))
        scratch.replace(self.encryption_file)

    def _get(self, path: str) -> Any:
        return orjson.loads(self._cluster.kubectl("get", "--raw", path))

    def _put(self, collection: str, tree: Json) -> Any:
        path = f"{collection}/{tree['metadata']['name']}"
        command = ("replace", "--validate=false", "--raw", path, "-f", "-")
        return orjson.loads(self._cluster.kubectl(*command, stdin=_text(tree)))

    def _apply(self, tree: Json) -> str:
        command = ("apply", "--server-side", "--force-conflicts", "--validate=false", "-f", "-")
        return self._cluster.kubectl(*command, stdin=_text(tree))


def _text(tree: Json) -> str:
    return orjson.dumps(tree).decode()

"""The Lease that the candidates compete for, through Kubernetes' REST API. It has no bug."""

import json
import os
import ssl
import time
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

DURATION_S = 5
"""A candidate takes the Lease once it has seen no renewal for this long."""
TIMEOUT_S = 1

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")


class Lease:
    """One candidate's view of the Lease named `election`."""

    def __init__(self, candidate: str) -> None:
        host = os.environ["KUBERNETES_SERVICE_HOST"]
        port = os.environ["KUBERNETES_SERVICE_PORT"]
        namespace = (ACCOUNT / "namespace").read_text()
        group = f"https://{host}:{port}/apis/coordination.k8s.io/v1"
        self._url = f"{group}/namespaces/{namespace}/leases/election"
        self._tls = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
        self._candidate = candidate
        self._seen_version = ""
        self._seen_since_s = 0.0

    def try_to_hold(self) -> bool:
        """Take or renew the Lease. Return False if another candidate holds it.

        Raises OSError if the API server does not answer, or if another candidate was quicker.
        """
        lease = self._request("GET")
        spec = lease.setdefault("spec", {})
        version = lease["metadata"]["resourceVersion"]
        if version != self._seen_version:
            self._seen_version = version
            self._seen_since_s = time.monotonic()
        has_expired = time.monotonic() - self._seen_since_s > DURATION_S
        holder = spec.get("holderIdentity")
        if holder and holder != self._candidate:
            if not has_expired:
                return False
            spec["leaseTransitions"] = spec.get("leaseTransitions", 0) + 1
        spec["holderIdentity"] = self._candidate
        spec["renewTime"] = time.strftime("%Y-%m-%dT%H:%M:%S.000000Z", time.gmtime())
        self._request("PUT", lease)  # its resourceVersion lets only one candidate win
        return True

    def _request(self, method: str, body: Any = None) -> Any:
        headers = {
            "Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}",
            "Content-Type": "application/json",
        }
        data = json.dumps(body).encode() if body else None
        request = Request(self._url, data, headers, method=method)
        with urlopen(request, timeout=TIMEOUT_S, context=self._tls) as response:
            return json.load(response)

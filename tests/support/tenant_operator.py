"""A small operator that runs in a pod: it gives each Tenant a Secret and a status.

It uses its service account, serves a validating webhook, and elects a leader as client-go does.
"""

import json
import os
import secrets
import socket
import ssl
import threading
import time
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
TENANTS = "/apis/example.com/v1/namespaces/default/tenants"
LEASE_S, RETRY_S = 15, 2
"""The defaults of controller-runtime."""
WEBHOOK_PORT = 9443
IDENTITY = f"{socket.gethostname()}_{secrets.token_hex(4)}"


def request(method: str, path: str, body: object = None) -> Any:
    context = ssl.create_default_context(cafile=ACCOUNT / "ca.crt")
    host, port = (os.environ[f"KUBERNETES_SERVICE_{each}"] for each in ("HOST", "PORT"))
    connection = HTTPSConnection(host, int(port), context=context)
    headers = {
        "Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}",
        "Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json",
    }
    connection.request(method, path, None if body is None else json.dumps(body), headers)
    response = connection.getresponse()
    if response.status >= 400 and response.status != 409:
        raise RuntimeError(f"{method} {path}: {response.read()!r}")
    return response


class Webhook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        asked = review.pop("request")
        response = {"uid": asked["uid"], "allowed": asked["name"] != "admin"}
        response["status"] = {"message": "this name is reserved"}
        body = json.dumps(review | {"response": response}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def elect(is_leader: threading.Event) -> None:
    """Take the Lease once it has no holder or has not changed for its duration; then renew it."""
    request("POST", LEASES, {"metadata": {"name": "tenants"}, "spec": {}})
    seen = None
    seen_s = 0.0
    while True:
        lease = json.load(request("GET", f"{LEASES}/tenants"))
        if (spec := lease.get("spec", {})) != seen:
            seen = spec
            seen_s = time.monotonic()
        has_expired = time.monotonic() - seen_s > spec.get("leaseDurationSeconds", 0)
        if has_expired or spec.get("holderIdentity", "") in ("", IDENTITY):
            now = time.strftime("%Y-%m-%dT%H:%M:%S.000000Z", time.gmtime())
            own = {"holderIdentity": IDENTITY, "leaseDurationSeconds": LEASE_S, "renewTime": now}
            if request("PUT", f"{LEASES}/tenants", lease | {"spec": own}).status == 200:
                is_leader.set()
        time.sleep(RETRY_S)


def reconcile(tenant: Any) -> None:
    if "status" not in tenant:
        name = tenant["metadata"]["name"]
        secret = {"metadata": {"name": name}, "stringData": {"password": secrets.token_hex()}}
        request("POST", "/api/v1/namespaces/default/secrets", secret)
        request("PATCH", f"{TENANTS}/{name}/status", {"status": {"leader": IDENTITY}})


def main() -> None:
    def crash(failure: threading.ExceptHookArgs) -> None:
        print(repr(failure.exc_value), flush=True)
        os._exit(1)

    threading.excepthook = crash
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("/tls/tls.crt", "/tls/tls.key")
    server = ThreadingHTTPServer(("", WEBHOOK_PORT), Webhook)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    is_leader = threading.Event()
    threading.Thread(target=server.serve_forever, daemon=True).start()
    threading.Thread(target=elect, args=(is_leader,), daemon=True).start()
    is_leader.wait()
    while True:
        for event in map(json.loads, request("GET", f"{TENANTS}?watch=true")):
            if event["type"] in ("ADDED", "MODIFIED"):
                reconcile(event["object"])


if __name__ == "__main__":
    main()

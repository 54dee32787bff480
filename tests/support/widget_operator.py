"""A small operator for tests of `pyb.operator`: it gives each Widget a finalizer and a status.

Arguments: the Widgets' API group, and a file to which it appends the names of finalized Widgets.
It holds a Lease, and serves admission and conversion webhooks if WEBHOOK_PORT is set.
"""

import base64
import json
import os
import ssl
import sys
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

import yaml

FINALIZER = "example.com/widget"
RENEW_S = 0.2


class Api:
    def __init__(self) -> None:
        config = yaml.safe_load(Path(os.environ["KUBECONFIG"]).read_text())
        self._cluster = config["clusters"][0]["cluster"]
        self._user = config["users"][0]["user"]
        self.namespace = config["contexts"][0]["context"]["namespace"]
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        ca = base64.b64decode(self._cluster["certificate-authority-data"]).decode()
        context.load_verify_locations(cadata=ca)
        self._opener = build_opener(ProxyHandler({}), HTTPSHandler(context=context))

    def open(self, method: str, path: str, body: object = None) -> Any:
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._user['token']}", "Content-Type": kind}
        data = None if body is None else json.dumps(body).encode()
        request = Request(self._cluster["server"] + path, data, headers, method=method)
        return self._opener.open(request)

    def call(self, method: str, path: str, body: object = None) -> Any:
        with self.open(method, path, body) as response:
            return json.load(response)


class Webhooks(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        request = review.pop("request")
        if self.path.startswith("/convert"):
            version = {"apiVersion": request["desiredAPIVersion"]}
            converted = [each | version for each in request["objects"]]
            response = {"result": {"status": "Success"}, "convertedObjects": converted}
        else:
            is_allowed = request["name"] != "forbidden" and request["operation"] != "DELETE"
            response = {"allowed": is_allowed, "status": {"message": "the webhook says no"}}
        body = json.dumps(review | {"response": response | {"uid": request["uid"]}}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def serve_webhooks(port: int, directory: Path) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(directory / "tls.crt", directory / "tls.key")
    server = ThreadingHTTPServer(("127.0.0.1", port), Webhooks)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()


def lead(api: Api, renew_s: float = RENEW_S) -> None:
    """Take the Lease, which never expires, and keep renewing it."""
    leases = f"/apis/coordination.k8s.io/v1/namespaces/{api.namespace}/leases"
    with suppress(HTTPError):
        api.call("POST", leases, {"metadata": {"name": "widgets"}})
    if holder := api.call("GET", f"{leases}/widgets").get("spec", {}).get("holderIdentity"):
        sys.exit(f"the leader is {holder}")
    lease = api.call("PATCH", f"{leases}/widgets", {"spec": {"holderIdentity": str(os.getpid())}})

    def renew() -> None:
        while True:
            time.sleep(renew_s)
            api.call("PUT", f"{leases}/widgets", lease)

    threading.Thread(target=renew, daemon=True).start()


def reconcile(api: Api, group: str, widget: Any, finalized: Path) -> None:
    metadata = widget["metadata"]
    path = f"/apis/{group}/v1/namespaces/{metadata['namespace']}/widgets/{metadata['name']}"
    if "deletionTimestamp" in metadata:
        with finalized.open("a") as file:
            print(metadata["name"], file=file)
        api.call("PATCH", path, {"metadata": {"finalizers": None}})
    elif not metadata.get("finalizers"):
        api.call("PATCH", path, {"metadata": {"finalizers": [FINALIZER]}})
    elif "status" not in widget:
        end_s = time.thread_time() + widget.get("spec", {}).get("cpuSeconds", 0)
        while time.thread_time() < end_s:
            pass
        api.call("PATCH", f"{path}/status", {"status": {"phase": "Ready"}})


def main(group: str, finalized: str) -> None:
    print("starting in", Path.cwd().name, os.environ.get("GREETING"))
    if port := os.environ.get("WEBHOOK_PORT"):
        serve_webhooks(int(port), Path(os.environ["WEBHOOK_CERT_DIR"]))
    api = Api()
    if "LEAD" in os.environ:
        lead(api)
    while True:
        with api.open("GET", f"/apis/{group}/v1/widgets?watch=true") as events:
            for event in map(json.loads, events):
                if event["type"] in ("ADDED", "MODIFIED"):
                    with suppress(HTTPError):
                        reconcile(api, group, event["object"], Path(finalized))


if __name__ == "__main__":
    main(*sys.argv[1:])

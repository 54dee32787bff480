"""An operator for tests of `pyb.explore`, with the habits of one on controller-runtime.

It elects a leader, uses a streaming list, locks its work with another Lease, relies on the watch
event that follows a conflict, and sleeps before it gives the ConfigMap `switch` a Secret. It has
two bugs: it takes a failed read for success, and deletes the Secret by name alone.
"""

import json
import time
from typing import Any
from urllib.error import HTTPError

from widget_operator import Api, lead  # type: ignore[import-not-found]

PAUSE_S = 0.8
STREAMING = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true"

api = Api()
base = f"/api/v1/namespaces/{api.namespace}"
leases = f"/apis/coordination.k8s.io/v1/namespaces/{api.namespace}/leases"


def code_of(method: str, path: str, body: object = None) -> int:
    try:
        api.call(method, path, body)
    except HTTPError as error:
        return error.code
    return 200


def set_finalizers(metadata: Any, finalizers: list[str]) -> None:
    patch = {"resourceVersion": metadata["resourceVersion"], "finalizers": finalizers}
    code_of("PATCH", f"{base}/configmaps/switch", {"metadata": patch})


def has_lock() -> bool:
    spec = {"holderIdentity": "vault", "leaseDurationSeconds": 15}
    code_of("POST", leases, {"metadata": {"name": "lock"}, "spec": spec})
    return bool(api.call("GET", f"{leases}/lock")["spec"] == spec)


def reconcile(metadata: Any) -> None:
    if "deletionTimestamp" in metadata:
        code_of("DELETE", f"{base}/secrets/key")
        set_finalizers(metadata, [])
    elif "finalizers" not in metadata:
        set_finalizers(metadata, ["example.com/vault"])
    elif has_lock() and code_of("GET", f"{base}/secrets/key") == 404:
        time.sleep(PAUSE_S)
        api.call("POST", f"{base}/secrets", {"metadata": {"name": "key"}})


lead(api, renew_s=1)
for line in api.open("GET", f"{base}/configmaps?watch=true&{STREAMING}"):
    event = json.loads(line)
    if event["type"] != "DELETED" and event["object"]["metadata"].get("name") == "switch":
        reconcile(event["object"]["metadata"])

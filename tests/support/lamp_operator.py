"""A small operator for tests of `pyb.explore`, whose first argument chooses its bug.

The ConfigMap `switch` says whether a lamp is on. While it is, there is one Secret with a generated
name and a random content. The operator exits when a response is lost.

`careless` ignores errors and trusts a stale list. `race` polls instead of watching, and marks a
lamp that it had to create twice.
"""

import json
import os
import secrets
import sys
import time
from contextlib import suppress
from typing import Any
from urllib.error import HTTPError

from widget_operator import Api  # type: ignore[import-not-found]

POLL_S = 0.1


def reconcile(api: Any, base: str, switch: Any, bug: str) -> None:
    lamps = api.call("GET", f"{base}/secrets?labelSelector=lamp")["items"]
    is_on = switch["data"]["lamp"] == "on"
    if bug == "never-settles":
        api.call("PATCH", f"{base}/configmaps/switch", {"data": {"seen": secrets.token_hex()}})
    if is_on and not lamps:
        metadata = {"name": f"lamp-{secrets.token_hex(5)}", "labels": {"lamp": phase(bug)}}
        content = {"password": secrets.token_urlsafe(), "since": str(int(time.time()))}
        lamp = {"metadata": metadata, "stringData": content}
        try:
            api.call("POST", f"{base}/secrets", lamp)
        except HTTPError:
            if bug == "race":
                lamp["type"] = "retried"
            if bug != "careless":
                api.call("POST", f"{base}/secrets", lamp)
    for lamp in lamps if not is_on else ():
        api.call("DELETE", f"{base}/secrets/{lamp['metadata']['name']}")


def phase(bug: str) -> str:
    """With a race, only the first of all processes is late."""
    if bug == "race":
        with suppress(FileExistsError):
            os.mkdir(os.environ["FIRST"])
            return "Pending"
    return "Running"


def main(bug: str) -> None:
    api = Api()
    base = f"/api/v1/namespaces/{api.namespace}"
    switches = f"{base}/configmaps?fieldSelector=metadata.name%3Dswitch"
    while True:
        listed = api.call("GET", switches + "&resourceVersion=0" * (bug == "careless"))
        for switch in listed["items"]:
            reconcile(api, base, switch, bug)
        if bug == "race":
            time.sleep(POLL_S)
            continue
        since = listed["metadata"]["resourceVersion"]
        with api.open("GET", f"{switches}&watch=true&resourceVersion={since}") as events:
            for event in map(json.loads, events):
                if event["type"] in ("ADDED", "MODIFIED"):
                    reconcile(api, base, event["object"], bug)


if __name__ == "__main__":
    main(sys.argv[1])

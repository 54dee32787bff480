"""Plays a history on one server, and records what a client sees."""

from collections import defaultdict
from collections.abc import Iterator
from itertools import count
from typing import Any
from urllib.parse import urlencode

import orjson

from pybernetes.services.apiserver.wire import protobuf
from tests.support.apiserver_process import ApiServerProcess
from tests.support.waiting import until

from . import free_form
from .histories import Step
from .kinds import Json, Kind
from .masks import Masks
from .settling import SETTLED

_METHODS = {"create": "POST", "update": "PUT", "replace": "PUT", "delete": "DELETE"}
_PATCHES = {
    "merge": "application/merge-patch+json",
    "strategic": "application/strategic-merge-patch+json",
    "json": "application/json-patch+json",
    "apply": "application/apply-patch+yaml",
}
_TABLE = {"Accept": "application/json;as=Table;v=v1;g=meta.k8s.io"}
_PROTOBUF = {"Accept": protobuf.MEDIA_TYPE}
_MERGE = {"Content-Type": _PATCHES["merge"]}
_PLAYS: dict[int, Iterator[int]] = defaultdict(count)


class Player:
    def __init__(self, server: ApiServerProcess, kind: Kind) -> None:
        self._server = server
        self._kind = kind
        self._mask = Masks()
        self._name = self._sample_name = kind.manifest()["metadata"].get("name")
        if kind.name == "FlowSchema":  # Kubernetes writes a name's status six times a minute
            self._name += f"-{next(_PLAYS[id(server)])}"
        self._path = f"{kind.collection}/{self._name}"
        self._selected = f"{kind.collection}?fieldSelector=metadata.name%3D{self._name}"
        self._since: Json = {}

    def __enter__(self) -> Player:
        if self._kind.is_stored:
            self._since = self._server.request("GET", self._selected)[1]["metadata"]
        return self

    def __exit__(self, *_: object) -> None:
        if self._kind.is_stored:
            self._remove(self._path)

    def send(self, step: Step) -> Json:
        is_collection = step.verb == "create" and not step.subresource
        path = self._kind.collection if is_collection else f"{self._path}/{step.subresource}"
        path = path.rstrip("/")
        body = step.body
        if step.verb == "update":
            status, live = self._server.request("GET", self._path)
            if status == 200 and step.subresource == "scale":
                status, live = self._server.request("GET", path)
            body = live if status == 200 else body
        media = {"Content-Type": _PATCHES.get(step.verb, "application/json")}
        method = _METHODS.get(step.verb, "PATCH")
        body = step.edited(body)
        if self._name != self._sample_name:
            sample, own = map(orjson.dumps, (self._sample_name, self._name))
            body = orjson.loads(orjson.dumps(body).replace(sample, own))
        encoded = None if body is None else free_form.SPELLINGS[step.spelling](body)
        return self._seen(method, f"{path}?{urlencode(step.query)}", encoded, media)

    def get(self) -> Json:
        return self._seen("GET", self._path)

    def settled(self) -> Json:
        """Return the object once the server's own controllers have nothing left to write."""

        def is_settled() -> bool:
            status, obj = self._server.request("GET", self._path)
            return status == 404 or SETTLED[self._kind.name](obj)

        until(is_settled, True)
        return self.get()

    def views(self) -> Iterator[tuple[str, Any]]:
        """Yield the object in each of the other ways to read it."""
        for name, headers in (("list", {}), ("table", _TABLE)):
            yield name, self._seen("GET", self._selected, headers=headers)
        if "scale" in self._kind.subresources:
            yield "scale", self._seen("GET", f"{self._path}/scale")
        if not self._kind.has_controller:
            yield (
                "watch",
                self._mask({"code": 200, "warnings": [], "body": {"events": self._events()}}),
            )

    def _seen(self, method: str, path: str, body: Any = None, headers: Any = None) -> Json:
        response, raw = self._server.exchange(method, path, body, headers=headers)
        reply = orjson.loads(raw)
        warnings = response.headers.get_all("Warning") or []
        seen = {"code": response.status, "warnings": self._mask(warnings)}
        if reply.get("status") == "Failure":
            return {**seen, "body": Masks()(reply)}  # its message must not shift the numbers
        if reply.get("kind") == "TokenRequest":  # it has the UID of an object that may be older
            reply["metadata"]["creationTimestamp"] = Masks()(reply["metadata"]["creationTimestamp"])
        if reply.get("kind") == "SelfSubjectRulesReview":  # Kubernetes iterates over a map
            for key in ("resourceRules", "nonResourceRules"):
                reply["status"][key].sort(key=lambda rule: sorted(rule.items()))
        if "items" in reply or "rows" in reply:  # the revision of a store that others write to
            reply["metadata"]["resourceVersion"] = reply["metadata"]["resourceVersion"].isdigit()
        if reply.get("kind") != "Scale":
            seen["texts"] = free_form.texts_in_json(self._kind.name, raw)
        if self._kind.name in free_form.OPAQUE_KINDS:
            _, stored = self._server.exchange("GET", self._path, headers=_PROTOBUF)
            seen["stored texts"] = free_form.texts_in_protobuf(stored)
        return {**seen, "body": self._mask(reply)}

    def _events(self) -> list[Json]:
        """Return the history's watch events; another object's creation marks their end."""
        last = self._kind.manifest(2)
        events = []
        status, reply = self._server.request("POST", self._kind.collection, last)
        assert status == 201, reply
        query = urlencode({"watch": 1, **self._since})
        with self._server.watch(f"{self._kind.collection}?{query}") as watch:
            for type_, obj in watch:
                if obj["metadata"].get("uid") == reply["metadata"]["uid"]:
                    break
                if type_ == "ERROR" or obj["metadata"]["name"] == self._name:
                    events.append({"type": type_, "object": obj})
        self._remove(f"{self._kind.collection}/{last['metadata']['name']}")
        return events

    def _remove(self, path: str) -> None:
        def remove() -> int:
            self._server.request("DELETE", path, {"gracePeriodSeconds": 0})
            empty = {"metadata": {"finalizers": None}}
            status, obj = self._server.request("PATCH", path, empty, headers=_MERGE)
            if status == 422 and self._kind.name in free_form.OPAQUE_KINDS:
                # A patch respells the immutable part; protobuf does not.
                obj = protobuf.decode_any(self._server.exchange("GET", path, headers=_PROTOBUF)[1])
                obj["metadata"].pop("finalizers", None)
                media = {"Content-Type": protobuf.MEDIA_TYPE}
                self._server.request("PUT", path, protobuf.encode(obj), headers=media)
            elif status == 422:  # a CRD whose storedVersions forbid other updates
                self._server.request("PATCH", f"{path}/status", empty, headers=_MERGE)
            if status == 200 and self._kind.name == "Namespace":
                self._server.request("PUT", f"{path}/finalize", {**obj, "spec": {}})
            return status

        until(remove, 404)

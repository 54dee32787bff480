"""The in-memory API server, with the real rules for workloads, and the clients that apply them."""

import copy
import random
from typing import Any

import orjson

from pybernetes.component.ids import SequentialIds
from pybernetes.machinery import errors, well_known
from pybernetes.machinery.resource import Json
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.schema import scheme
from pybernetes.services.apiserver.core import strategies
from pybernetes.services.apiserver.core.served_resources import ServedResources
from pybernetes.services.apiserver.wire.decode import FieldValidation, normalised
from pybernetes.services.apiserver.writing.patches import Patch, PatchRequest, PatchType
from pybernetes.services.apiserver.writing.preparing import Options, Preparer
from pybernetes.services.apiserver.writing.transact import Store
from tests.support.object_store import ObjectRef
from tests.support.simulated_cluster.api import Api, LoopClock

NAME = "quota-api"
_MERGE_KEYS = ("containers", "env")


class WorkloadApi(Api):
    """Holds one workload. Admission refuses the pods of the images in `refused`."""

    def __init__(self, rng: random.Random, kind: str) -> None:
        super().__init__(rng)
        self.ref = ObjectRef("apps", f"{kind.lower()}s", "default", NAME)
        self.refused: set[str] = set()
        self.webhook_down_until_s = 0.0
        self._served = ServedResources(scheme.load()).find("apps", "v1", self.ref.resource)
        self._preparer = Preparer(LoopClock(), SequentialIds())
        self._last_release: Json = {}

    @property
    def workload(self) -> Json:
        return self._store.get(self.ref)

    def defaulted(self, manifest: Json, manager: str = "any", entries: Any = None) -> Json:
        new = self._normalised(manifest)
        self._preparer.prepare_create(
            new, self._served, "default", Options(manager=manager), entries
        )
        return new

    def apply(self, manifest: Json, applier: str, *, is_first: bool = False) -> None:
        """Write a manifest as a client does. Only the GitOps tool forces conflicts."""
        if applier in ("server-side", "gitops"):
            live = {} if is_first else self.workload
            new, entries = self._preparer.ownership.apply(
                self._served, live, manifest, applier, "", force=applier == "gitops"
            )
            if is_first:
                self._store.put(self.ref, self.defaulted(new, applier, entries))
            else:
                options = Options(manager=applier)
                new = self._normalised(new)
                strategies.of(self._served).default(new)
                self._replace(new, options, managed_fields=entries, operation="Apply")
            return
        last = self._last_release
        self._last_release = manifest
        if applier == "client-side":
            text = orjson.dumps(manifest, option=orjson.OPT_SORT_KEYS).decode() + "\n"
            manifest = copy.deepcopy(manifest)
            manifest["metadata"]["annotations"][well_known.LAST_APPLIED] = text
            if not is_first:
                last = orjson.loads(
                    self.workload["metadata"]["annotations"][well_known.LAST_APPLIED]
                )
        if is_first:
            self._store.put(self.ref, self.defaulted(manifest, applier))
        elif change := three_way(last, manifest, self.workload):
            self.patch(change, applier, PatchType.STRATEGIC)

    def patch(
        self, change: Json, manager: str, type_: PatchType = PatchType.MERGE, **more: Any
    ) -> None:
        request = PatchRequest(type_, orjson.dumps(change))
        options = Options(manager=manager)
        patch = Patch(request, self._served.type)
        strategy = strategies.of(self._served)
        new = patch.apply_to(self.workload, options.validation, strategy, manager)
        if new.tree["metadata"]["resourceVersion"] != self.workload["metadata"]["resourceVersion"]:
            raise errors.Conflict("the object has been modified")
        self._replace(new.tree, options, **more)

    def _normalised(self, tree: Json) -> Json:
        return normalised(copy.deepcopy(tree), self._served.type, FieldValidation.STRICT).tree

    def _replace(self, new: Json, options: Options, *, dry_run: bool = False, **more: Any) -> None:
        old = self.workload
        decision = self._preparer.decide_update(
            self._served, "default", NAME, old, new, options, **more
        )
        if isinstance(decision, Store) and not dry_run:
            self._store.put(self.ref, decision.tree)

    async def Patch(self, request: pb.PatchRequest, context: Any) -> pb.ObjectReply:
        if request.ref.resource != self.ref.resource:
            return await super().Patch(request, context)
        options = request.options
        part = request.ref.subresource
        change = orjson.loads(request.patch)
        self.patch(change, options.field_manager, subresource=part, dry_run=options.dry_run)
        return pb.ObjectReply(object=orjson.dumps(self.workload))

    async def Create(self, request: pb.CreateRequest, context: Any) -> pb.ObjectReply:
        is_pod = request.ref.resource == "pods" and not request.ref.subresource
        if is_pod and LoopClock().monotonic_s() < self.webhook_down_until_s:
            raise errors.Internal("failed calling webhook: connection refused")
        if is_pod and image_of(orjson.loads(request.object)) in self.refused:
            raise errors.Forbidden(f'pods "{NAME}-" is forbidden: violates PodSecurity')
        if request.options.dry_run or request.ref.resource == "events":
            return pb.ObjectReply(object=request.object)
        return await super().Create(request, context)


def image_of(obj: Json) -> str:
    """Return the image of a pod, a workload or a revision."""
    spec = obj.get("data", obj)["spec"]
    return str(spec.get("template", obj)["spec"]["containers"][0]["image"])


def three_way(last: Json, new: Json, live: Json) -> Json:
    """Return the strategic merge patch of `kubectl apply`, and of Helm 3."""
    change: Json = {key: None for key in last if key not in new}
    for key, value in new.items():
        if isinstance(value, dict) and isinstance(live.get(key), dict):
            if inner := three_way(last.get(key, {}), value, live[key]):
                change[key] = inner
        elif key in _MERGE_KEYS and key in live:
            was, now = ({x["name"]: x for x in each.get(key, ())} for each in (last, live))
            names = [each["name"] for each in value]
            items = [{"name": name, "$patch": "delete"} for name in was if name not in names]
            for name, each in zip(names, value, strict=True):
                if inner := three_way(was.get(name, {}), each, now.get(name, {})):
                    items.append({"name": name, **inner})
            if items or names != [*now]:
                change[f"$setElementOrder/{key}"] = [{"name": name} for name in names]
            if items:
                change[key] = items
        elif value != live.get(key):
            change[key] = value
    return change

"""The Ingress controller: serves its Ingresses, and writes their status and Events."""

from functools import partial
from math import inf
from time import monotonic

from pybernetes.api.networking_v1 import Ingress, IngressClass
from pybernetes.client.informer import Informers
from pybernetes.component.clock import SystemClock
from pybernetes.contracts import ingress_ports
from pybernetes.contracts.ingress_annotations import CLASS, CONTROLLER
from pybernetes.contracts.ingress_ports import CONTROLLER_NAME

from ..core.gateway.model import Certificate, Port
from ..core.routes import addresses, ingress
from ..core.routes.addresses import Published
from ..core.routes.ingress_hosts import Compiled, Host
from ..core.routes.references import Problem
from .certificates import default_certificate
from .lookups import Key, Lookups
from .publisher import Publisher
from .wiring import Proxy
from .writer import Writer

PORTS: Key = ("Ingress ports", "", "")
"""The key that is marked dirty when the Ingress ports must be republished."""
SERVING = "Serving"
REPEAT_S = 300.0
"""The shortest interval between two Events about the requests of one Ingress."""


class Ingresses:
    """Caches compiled Ingresses, so that a change recompiles only one."""

    def __init__(
        self, proxy: Proxy, lookups: Lookups, publisher: Publisher, writer: Writer
    ) -> None:
        self._proxy = proxy
        self._lookups = lookups
        self._publisher = publisher
        self._writer = writer
        self._compiled: dict[Key, Compiled] = {}
        self._hosts: dict[str, Host] = {}
        self._conflicts: dict[tuple[str, str], list[Problem]] = {}
        self._reported: dict[Key, tuple[str, set[Problem]]] = {}
        self._warned_s: dict[Key, float] = {}
        self._default: Certificate | None = None
        self._ports: tuple[Port, ...] = ()
        self._published = Published()
        # managedFields identify the status writer
        with_managers = Informers(proxy.client, proxy.tasks)
        self._ingresses = with_managers.of(Ingress)
        self._classes = with_managers.of(IngressClass)
        lookups.follow(self._ingresses, lookups.mark)
        lookups.follow(self._classes, self._class_changed)
        with_managers.start()
        self._class_changed(("IngressClass", "", CLASS))
        lookups.mark(PORTS)
        publisher.server.on_forbidden(self._warn_forbidden)

    def sync(self) -> None:
        if not self._lookups.is_synced(self._ingresses, self._classes):
            return
        stale = self._lookups.take("Ingress")
        has_changed = sum(map(self._compile, stale)) > 0
        if has_changed:
            before = self._conflicts
            self._merge()
            after = self._conflicts
            stale.update(
                ("Ingress", *x) for x in {*before, *after} if before.get(x) != after.get(x)
            )
        if self._lookups.take(PORTS[0]) or has_changed:
            published = self._published
            self._published = self._publish()
            if published != self._published:
                stale.update(self._compiled)
        for key in stale:
            self._report(key)
            self._writer.add(key, partial(self._write_status, key))

    def _class_changed(self, key: Key) -> None:
        for each in self._ingresses.list():
            self._lookups.mark(("Ingress", each.metadata.namespace, each.metadata.name))
        if key[2] == CLASS:
            self._writer.add(key, self._create_class)

    def _compile(self, key: Key) -> bool:
        """Recompile one Ingress; return whether the result differs."""
        self._warned_s.pop(key, None)
        old = self._compiled.pop(key, None)
        obj = self._ingresses.get(*key[1:])
        with self._lookups.reading(key):
            if obj is not None and ingress.is_managed(obj, self._classes.list()):
                lookups = self._lookups
                domain = self._proxy.config.cluster_domain
                self._compiled[key] = ingress.compile_ingress(obj, lookups, lookups.secret, domain)
        return old != self._compiled.get(key)

    def _merge(self) -> None:
        self._ports = ()
        self._conflicts = {}
        if compiled := self._compiled.values():
            data_dir = self._proxy.config.data_dir
            self._default = self._default or default_certificate(data_dir, SystemClock().now())
            self._ports, self._conflicts = ingress.merge(compiled, self._default, self._hosts)
        else:
            self._hosts.clear()

    def _publish(self) -> Published:
        """Publish the ports, or release them if no Ingress is served.

        The Service keeps its address.
        """
        with self._lookups.reading(PORTS):
            metadata = addresses.ingress_metadata()
            if not self._ports:
                self._publisher.withdraw(ingress.OWNER)
                self._publisher.clear_hosts(metadata)
                return Published()
            fixed = ingress_ports.parse(self._proxy.config.ingress)
            return self._publisher.publish(ingress.OWNER, PORTS, metadata, self._ports, fixed)

    def _report(self, key: Key) -> None:
        """Record an Event for each new problem or URL of an Ingress."""
        uid, before = self._reported.pop(key, ("", set()))
        if (obj := self._ingresses.get(*key[1:])) is None:
            return
        if (compiled := self._compiled.get(key)) is None:
            notes = [*ingress.missing_class(obj, self._classes.list())]
        else:
            published = self._published
            notes = [*compiled.problems, *self._conflicts.get(key[1:], ())]
            notes += (Problem("FailedListen", each) for each in published.unbound.values())
            if published.error:
                notes.append(Problem("FailedService", published.error))
            if published.urls:
                notes.append(Problem(SERVING, ingress.access_hint(obj, published.urls)))
        for note in notes:
            if note not in before or uid != obj.metadata.uid:
                type_ = "Normal" if note.reason == SERVING else "Warning"
                self._proxy.events.event(obj, type_, *note, component=CONTROLLER_NAME)
        self._reported[key] = (obj.metadata.uid, set(notes))

    def _warn_forbidden(self, owner: str, message: str) -> None:
        namespace, _, name = owner.removeprefix("Ingress ").partition("/")
        key = ("Ingress", namespace, name)
        obj = self._ingresses.get(namespace, name)
        if obj is not None and monotonic() >= self._warned_s.get(key, -inf) + REPEAT_S:
            self._warned_s[key] = monotonic()
            reason = "ForbiddenAddress"
            self._proxy.events.event(obj, "Warning", reason, message, component=CONTROLLER_NAME)

    async def _write_status(self, key: Key) -> None:
        obj = self._ingresses.get(*key[1:])
        if obj is None:
            return
        # Check again: another controller may have written the status since compilation.
        is_managed = key in self._compiled and ingress.is_managed(obj, self._classes.list())
        if is_managed and self._published.address:
            desired = [self._published.address]
        elif not is_managed and CONTROLLER_NAME in ingress.status_writers(obj):
            desired = []
        else:
            return
        if desired != [each.ip for each in obj.status.load_balancer.ingress]:
            entries = [{"ip": each} for each in desired] or None
            await self._writer.patch_status(obj, {"loadBalancer": {"ingress": entries}})

    async def _create_class(self) -> None:
        """Create the IngressClass, but not as the default: admission would take Ingresses from
        other controllers.
        """
        if self._classes.get("", CLASS) is None:
            tree = {"metadata": {"name": CLASS}, "spec": {"controller": CONTROLLER}}
            await self._writer.client.create(IngressClass, tree)

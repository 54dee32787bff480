"""The Ingress controller: serves its Ingresses, and writes their status and Events.

`sync` recompiles the stale Ingresses, and merges the rules of all into one HTTP and one HTTPS port.
"""

from functools import partial
from math import inf
from time import monotonic

from pybernetes.api.networking_v1 import Ingress, IngressClass
from pybernetes.client.informer import Informers
from pybernetes.component.clock import SystemClock
from pybernetes.contracts import ingress_ports
from pybernetes.contracts.ingress_annotations import CLASS as BUILTIN_CLASS
from pybernetes.contracts.ingress_annotations import CONTROLLER
from pybernetes.contracts.ingress_ports import CONTROLLER_NAME

from ..core.gateway.model import Certificate, Port
from ..core.gateway.warnings import RequestWarning
from ..core.routes import addresses, ingress
from ..core.routes.addresses import Published
from ..core.routes.ingress_compiled import Compiled
from ..core.routes.ingress_host_builder import Host
from ..core.routes.references import Problem
from .certificates import default_certificate
from .lookups import Key, Lookups
from .publisher import Publisher
from .wiring import Proxy
from .writer import Writer

PORTS_KIND = "Ingress ports"
PORTS_KEY: Key = (PORTS_KIND, "", "")
"""The key, of no real object, that is marked stale when the Ingress ports must be republished."""
SERVING = "Serving"
"""The reason of the Event that gives an Ingress's URLs."""
WARNING_INTERVAL_S = 300.0
"""The shortest interval between two Events about an Ingress's requests, for one reason."""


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
        self._host_cache: dict[str, Host] = {}  # the cache of `ingress.merge`
        self._conflicts: dict[tuple[str, str], list[Problem]] = {}  # by namespace and name
        self._reported: dict[Key, tuple[str, set[Problem]]] = {}
        """Each Ingress's UID and what its Events have said, so that no Event is repeated."""
        self._warned_s: dict[Key, dict[str, float]] = {}
        """When each Ingress last got an Event about its requests, by reason."""
        self._default_certificate: Certificate | None = None
        self._ports: tuple[Port, ...] = ()
        self._published = Published()
        # The proxy's shared informers drop managedFields, which tell who wrote a status.
        with_managers = Informers(proxy.client, proxy.tasks)
        self._ingresses = with_managers.of(Ingress)
        self._classes = with_managers.of(IngressClass)
        lookups.follow(self._ingresses, lookups.mark)
        lookups.follow(self._classes, self._class_changed)
        with_managers.start()
        # This has the built-in class created if it is missing.
        self._class_changed(("IngressClass", "", BUILTIN_CLASS))
        lookups.mark(PORTS_KEY)
        publisher.server.on_warning(self._warn)

    @property
    def is_synced(self) -> bool:
        """Whether all caches have synced."""
        return self._lookups.is_synced(self._ingresses, self._classes)

    def sync(self) -> None:
        """Recompile the stale Ingresses and apply the result, once all caches have synced."""
        if not self.is_synced:
            return
        stale = self._lookups.take("Ingress")
        changed_keys = [key for key in stale if self._recompile(key)]
        if changed_keys:
            # A change can also start or end a conflict of another Ingress, which then needs new
            # Events.
            before = self._conflicts
            self._merge()
            after = self._conflicts
            for namespaced_name in {*before, *after}:
                if before.get(namespaced_name) != after.get(namespaced_name):
                    stale.add(("Ingress", *namespaced_name))
        are_ports_stale = bool(self._lookups.take(PORTS_KIND))
        if are_ports_stale or changed_keys:
            previously_published = self._published
            self._published = self._publish()
            if previously_published != self._published:
                stale.update(self._compiled)  # every Ingress reports the published addresses
        for key in stale:
            self._record_events(key)
            self._writer.add(key, partial(self._write_status, key))

    def _get_ingress(self, key: Key) -> Ingress | None:
        _, namespace, name = key
        return self._ingresses.get(namespace, name)

    def _class_changed(self, key: Key) -> None:
        """Mark all Ingresses as stale, and recreate the built-in IngressClass if it is gone."""
        for obj in self._ingresses.list():
            self._lookups.mark(("Ingress", obj.metadata.namespace, obj.metadata.name))
        _, _, class_name = key
        if class_name == BUILTIN_CLASS:
            self._writer.add(key, self._create_class)

    def _recompile(self, key: Key) -> bool:
        """Recompile one Ingress; return whether the result differs."""
        self._warned_s.pop(key, None)
        old = self._compiled.pop(key, None)
        obj = self._get_ingress(key)
        with self._lookups.reading(key):
            if obj is not None and ingress.is_managed(obj, self._classes.list()):
                lookups = self._lookups
                domain = self._proxy.config.cluster_domain
                self._compiled[key] = ingress.compile_ingress(obj, lookups, lookups.secret, domain)
        return old != self._compiled.get(key)

    def _merge(self) -> None:
        """Compute the ports and the conflicts from all compiled Ingresses."""
        self._ports = ()
        self._conflicts = {}
        if compiled := self._compiled.values():
            data_dir = self._proxy.config.data_dir
            if self._default_certificate is None:
                self._default_certificate = default_certificate(
                    data_dir, self._proxy.files, SystemClock().now()
                )
            self._ports, self._conflicts = ingress.merge(
                compiled, self._default_certificate, self._host_cache
            )
        else:
            self._host_cache.clear()

    def _publish(self) -> Published:
        """Publish the ports, or release them if no Ingress is served.

        The controller's Service is not deleted with the ports, so it keeps its address.
        """
        with self._lookups.reading(PORTS_KEY):
            service_metadata = addresses.ingress_metadata()
            if not self._ports:
                self._publisher.withdraw(ingress.OWNER)
                self._publisher.clear_hosts(service_metadata)
                return Published()
            localhost_ports = ingress_ports.parse(self._proxy.config.ingress)
            return self._publisher.publish(
                ingress.OWNER, PORTS_KEY, service_metadata, self._ports, localhost_ports
            )

    def _record_events(self, key: Key) -> None:
        """Record an Event for each new problem or URL of an Ingress."""
        reported_uid, reported_notes = self._reported.pop(key, ("", set()))
        if (obj := self._get_ingress(key)) is None:
            return
        if (compiled := self._compiled.get(key)) is None:
            notes = [*ingress.missing_class(obj, self._classes.list())]
        else:
            published = self._published
            conflicts = self._conflicts.get((obj.metadata.namespace, obj.metadata.name), ())
            notes = [*compiled.problems, *conflicts]
            notes += (Problem("FailedListen", error) for error in published.unbound.values())
            if published.error:
                notes.append(Problem("FailedService", published.error))
            if published.urls:
                # `Problem` is only a reason and a message, so it serves for good news too.
                notes.append(Problem(SERVING, ingress.access_hint(obj, published.urls)))
        for note in notes:
            if note not in reported_notes or reported_uid != obj.metadata.uid:
                event_type = "Normal" if note.reason == SERVING else "Warning"
                self._proxy.events.event(
                    obj, event_type, note.reason, note.message, component=CONTROLLER_NAME
                )
        self._reported[key] = (obj.metadata.uid, set(notes))

    def _warn(self, warning: RequestWarning) -> None:
        """Record an Event about a request, unless its Ingress has had a like one lately."""
        namespace, name = ingress.parse_rule_owner(warning.owner)
        if (obj := self._ingresses.get(namespace, name)) is None:
            return
        warned_s = self._warned_s.setdefault(("Ingress", namespace, name), {})
        if monotonic() >= warned_s.get(warning.reason, -inf) + WARNING_INTERVAL_S:
            warned_s[warning.reason] = monotonic()
            self._proxy.events.event(
                obj, "Warning", warning.reason, warning.message, component=CONTROLLER_NAME
            )

    async def _write_status(self, key: Key) -> None:
        """Write our address to an Ingress's status, or remove it if we no longer serve that."""
        obj = self._get_ingress(key)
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
        if desired != [entry.ip for entry in obj.status.load_balancer.ingress]:
            entries = [{"ip": ip} for ip in desired] or None
            await self._writer.patch_status(obj, {"loadBalancer": {"ingress": entries}})

    async def _create_class(self) -> None:
        """Create the built-in IngressClass if it is missing.

        It is not marked as the default, or admission would take Ingresses from other controllers.
        """
        if self._classes.get("", BUILTIN_CLASS) is None:
            manifest = {"metadata": {"name": BUILTIN_CLASS}, "spec": {"controller": CONTROLLER}}
            await self._writer.client.create(IngressClass, manifest)

"""Maintains the extension-apiserver-authentication ConfigMap for extension API servers.

The ConfigMap tells them which CAs and request headers to trust when they authenticate a request.

Source: Kubernetes pkg/controlplane/controller/clusterauthenticationtrust.
"""

import asyncio
import ssl
from collections.abc import Callable
from contextlib import aclosing

from pybernetes.component.clock import Clock
from pybernetes.component.tls import TlsFiles
from pybernetes.formats.x509 import end_of, names_of
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError, NotFound
from pybernetes.machinery.resource import Json
from pybernetes.transport.ca_bundles import ca_bundle

from ..core import trees
from ..core.auth import trust
from ..core.served_resources import ServedResources
from ..core.watching.selection import Selection
from ..reading.reader import Reader
from ..reading.watches import Watches
from ..reading.watching import WatchOptions
from ..settings.options import AuthenticationOptions
from ..writing.registry import Options, Registry
from .bootstrap import complete_object
from .housekeeping import reconcile_on_wake

NAMESPACE = "kube-system"
NAME = "extension-apiserver-authentication"
REWATCH_DELAY_S = 1.0
"""Delay before the ConfigMap watch is restarted."""

log = get_logger("trust")


class ClusterTrust:
    """Reconciles the ConfigMap whenever it or the client CA bundle changes."""

    def __init__(
        self,
        resources: ServedResources,
        registry: Registry,
        reader: Reader,
        watches: Watches,
        clock: Clock,
        tls: TlsFiles,
        options: AuthenticationOptions,
    ) -> None:
        self._config_map_type = resources.find("", "v1", "configmaps")
        self._registry = registry
        self._reader = reader
        self._watches = watches
        self._clock = clock
        self._client_cas = ca_bundle(tls.ca)
        self._own_data_for = published_data(tls, options)

    async def run(self) -> None:
        """Reconcile until cancelled."""
        changed = asyncio.Event()
        unfollow = self._client_cas.follow(changed.set)
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._follow_config_map(changed), name="cluster-trust")
                await reconcile_on_wake("trust", changed, self.reconcile)
        finally:
            unfollow()

    async def _follow_config_map(self, changed: asyncio.Event) -> None:
        selection = Selection(NAMESPACE, NAME)
        while True:
            try:
                watch = await self._watches.open(self._config_map_type, selection, WatchOptions())
                async with aclosing(watch.batches()) as batches:
                    async for _ in batches:
                        changed.set()
            except ApiError as error:
                log.info("watch ended", why=error.message)
            await asyncio.sleep(REWATCH_DELAY_S)

    async def reconcile(self) -> None:
        """Create or update the ConfigMap. Raises ApiError, e.g. Conflict on a concurrent write."""
        try:
            existing = (await self._reader.entry(self._config_map_type, NAMESPACE, NAME)).tree()
        except NotFound:
            existing = {}
        current = trees.dict_at(existing, "data")
        own_data = self._own_data_for(self._client_cas.newest().decode(errors="replace"))
        # Other API servers may have other CAs, so keep their entries, except expired ones.
        desired = trust.combined(current, own_data, self._is_unexpired)
        if existing and current == desired:
            return
        metadata: Json = {**existing.get("metadata", {}), "name": NAME, "namespace": NAMESPACE}
        tree = complete_object(self._config_map_type, {"metadata": metadata, "data": desired})
        if existing:
            await self._registry.update(self._config_map_type, NAMESPACE, NAME, tree, Options())
        else:
            await self._registry.create(self._config_map_type, NAMESPACE, tree, Options())
        log.info("written", name=NAME)

    def _is_unexpired(self, certificate: str) -> bool:
        try:
            return self._clock.now() < end_of(ssl.PEM_cert_to_DER_cert(certificate))
        except ValueError:
            return False


def published_data(
    tls: TlsFiles, options: AuthenticationOptions
) -> Callable[[str], dict[str, str]]:
    """Return a function from the client CAs to the ConfigMap data that this server publishes."""
    # Extension API servers must accept proxied requests under this certificate's name.
    serving_cert = trust.certificates(tls.cert.read_text(errors="replace"))[0]
    server_name = names_of(ssl.PEM_cert_to_DER_cert(serving_cert)).common_name
    if options.requestheader_client_ca_file is None:
        return lambda ca: trust.of_server(ca, server_name)
    header_settings = {
        "requestheader-allowed-names": options.requestheader_allowed_names,
        "requestheader-extra-headers-prefix": options.requestheader_extra_headers_prefix,
        "requestheader-group-headers": options.requestheader_group_headers,
        "requestheader-uid-headers": options.requestheader_uid_headers,
        "requestheader-username-headers": options.requestheader_username_headers,
    }
    front_proxy_ca = options.requestheader_client_ca_file.read_text(errors="replace")
    return lambda ca: trust.with_proxies(
        trust.of_server(ca, server_name), front_proxy_ca, header_settings
    )

"""The types that the route controller shares with trigger.py, which starts it on demand.

Every start of the proxy imports this module, so it must stay light.
"""

import asyncio
from typing import ClassVar, NamedTuple

import msgspec

from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery.resource import Resource

from ..config import Config
from ..relay.engine import Engine
from ..saved_files import SavedFiles
from ..tasks import Writers


class Metadata(msgspec.Struct, frozen=True):
    """An object of which only the metadata is fetched."""

    resource: ClassVar[Resource]
    metadata_only: ClassVar[bool] = True
    metadata: ObjectMeta = ObjectMeta()


class IngressMetadata(Metadata, frozen=True):
    """The metadata of an Ingress."""

    resource = Resource("networking.k8s.io", "v1", "Ingress", "ingresses", namespaced=True)


class CrdMetadata(Metadata, frozen=True):
    """The metadata of a CRD."""

    resource = Resource(
        "apiextensions.k8s.io",
        "v1",
        "CustomResourceDefinition",
        "customresourcedefinitions",
        namespaced=False,
    )


class Proxy(NamedTuple):
    """The parts of the proxy that the controller uses."""

    config: Config
    client: ObjectsClient
    informers: Informers
    events: EventRecorder
    tasks: asyncio.TaskGroup
    files: SavedFiles
    writers: Writers
    """The tasks that change listeners, files, objects or the kernel. An upgrade stops them."""
    engine: Engine
    """The TCP relay."""

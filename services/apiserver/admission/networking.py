"""The DefaultIngressClass and DenyServiceExternalIPs admission plugins."""

from collections.abc import Iterable
from typing import Final

from pybernetes.contracts import ingress_annotations
from pybernetes.machinery import timestamps, well_known
from pybernetes.machinery.resource import Json, Resource

from ..core import request_notes, trees
from ..writing.admission_chain import Attributes
from .summary import CachedSummary, Objects

CLASSES: Final = Resource(
    "networking.k8s.io", "v1", "IngressClass", "ingressclasses", namespaced=False
)


class DefaultIngressClass:
    """Sets the default IngressClass on Ingresses without a class.

    Differs: it also warns about annotations that the built-in Ingress controller cannot follow.
    """

    name = "DefaultIngressClass"

    def __init__(self, objects: Objects) -> None:
        self._default_class = CachedSummary(objects, CLASSES, default_class)
        self._controller_by_class = CachedSummary(objects, CLASSES, _controller_by_class)

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        target = (resource.group, resource.plural, subresource)
        return verb in ("create", "update") and target == ("networking.k8s.io", "ingresses", "")

    async def admit(self, attributes: Attributes) -> None:
        """Give a new Ingress the default class, if there is one."""
        ingress = attributes.new
        assert ingress is not None
        spec = trees.ensure(ingress, "spec")
        annotations = trees.annotations_of(ingress)
        has_class = (
            spec.get("ingressClassName") is not None or well_known.INGRESS_CLASS in annotations
        )
        if (
            attributes.verb == "create"
            and not has_class
            and (default_name := self._default_class.get())
        ):
            spec["ingressClassName"] = default_name
        self._warn_about_unsupported(spec, annotations)

    def _warn_about_unsupported(self, spec: Json, annotations: Json) -> None:
        """Warn about annotations that the built-in controller does not support.

        Also warn if the Ingress asks for the class "nginx" and no such IngressClass exists.
        """
        class_name = (
            spec.get("ingressClassName")
            or annotations.get(well_known.INGRESS_CLASS)
            or self._default_class.get()
        )
        controller = self._controller_by_class.get().get(class_name)
        if controller == ingress_annotations.CONTROLLER:
            for text in (
                *ingress_annotations.warnings(annotations),
                *ingress_annotations.value_warnings(annotations),
            ):
                request_notes.warn(text)
        elif controller is None and spec.get("ingressClassName") == "nginx":
            request_notes.warn(ingress_annotations.class_advice(class_name))

    def cache_key(self, attributes: Attributes) -> int:
        """Return a counter that changes with any IngressClass."""
        return self._default_class.changes


def default_class(classes: Iterable[Json]) -> str:
    """Return the name of the newest default class, or "". Ties are broken by name."""
    defaults = [
        ingress_class
        for ingress_class in classes
        if trees.annotations_of(ingress_class).get(well_known.DEFAULT_INGRESS_CLASS) == "true"
    ]
    newest = min(defaults, key=_newest_first, default=None)
    return trees.name_of(newest)


def _controller_by_class(classes: Iterable[Json]) -> dict[str, str]:
    """Map class names to their controllers.

    The built-in controller serves its own class even without an IngressClass object. It also serves
    Ingresses without a class, for which the name is "".
    """
    builtin = dict.fromkeys(("", ingress_annotations.CLASS), ingress_annotations.CONTROLLER)
    return builtin | {
        trees.name_of(ingress_class): trees.text_at(ingress_class, "spec.controller")
        for ingress_class in classes
    }


def _newest_first(tree: Json) -> tuple[float, str]:
    created = timestamps.parse(trees.text_at(tree, "metadata.creationTimestamp"))
    return -created.timestamp(), trees.name_of(tree)


class DenyServiceExternalIPs:
    """Rejects new `externalIPs` on Services."""

    name = "DenyServiceExternalIPs"

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        target = (resource.group, resource.plural, subresource)
        return verb in ("create", "update") and target == ("", "services", "")

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden for an address that the service did not have before."""
        new = set(trees.list_at(attributes.new, "spec.externalIPs"))
        old = set(trees.list_at(attributes.old, "spec.externalIPs"))
        if not new <= old:
            reason = "Use of external IPs is denied by admission control"
            raise attributes.forbidden(reason)

    def cache_key(self, attributes: Attributes) -> str:
        """Return a constant, since a cached admission result depends only on the Service."""
        return ""

"""A fast path for creating objects that repeat an earlier one: its results are reused."""

import orjson

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.machinery import names, timestamps
from pybernetes.machinery.errors import AlreadyExists
from pybernetes.schema.scheme import ResourceType

from ..core import request_notes, strategies, trees
from ..core.writing import object_templates
from ..wire.decode import RequestBody
from .admission_chain import Chain
from .preparing import Options
from .registry import Written, creation, if_absent
from .transact import Store, Transactor


class TemplateCache:
    """Creates objects from the template of an earlier one that differs only in name."""

    def __init__(self, transactor: Transactor, admission: Chain, clock: Clock, ids: Ids) -> None:
        self._transactor = transactor
        self._admission = admission
        self._clock = clock
        self._ids = ids
        self._templates = object_templates.ObjectTemplates()

    def key(
        self, served: ResourceType, namespace: str, body: RequestBody, options: Options
    ) -> object_templates.Key | None:
        """Return the template key for a new object; None if it is not eligible."""
        resource = served.resource
        if not strategies.of(served).is_templated or body.repeated:
            return None
        text = object_templates.without_name(body.text, trees.name_of(body.tree))
        if text is None or not self._templates.is_repeated(text):
            return None
        attributes = creation(body.tree, resource, namespace, options)
        basis = self._admission.of("create", resource).basis(attributes)
        if basis is None:
            return None
        return (resource, namespace, options.manager, options.validation, basis), text

    async def create(
        self,
        key: object_templates.Key,
        served: ResourceType,
        namespace: str,
        body: RequestBody,
        options: Options,
    ) -> Written | None:
        """Create an object from its template; None if the full path is needed.

        Raises AlreadyExists.
        """
        template = self._templates.get(key)
        if template is None:
            return None
        given_name = name = trees.name_of(body.tree)
        if not given_name:
            prefix = trees.text(body.tree, "metadata.generateName")
            name = names.generated(prefix, self._ids.suffix(names.GENERATED_SUFFIX_LENGTH))
            if names.dns1123_label(name):
                return None
        resource = served.resource
        time = timestamps.format(self._clock.now())
        store = Store(
            {"metadata": {"name": name}}, template.instantiate(name, self._ids.uid(), time)
        )
        try:
            outcome = await self._transactor.write(
                resource,
                namespace,
                name,
                if_absent(resource, name, store),
                dry_run=options.dry_run,
            )
        except AlreadyExists:
            if given_name:
                for warning in template.warnings:
                    request_notes.warn(warning)
                raise
            return None
        return Written(outcome.raw, is_new=True, warnings=list(template.warnings))

    def forget(self, body: RequestBody) -> None:
        """Forget an invalid object, so that the next identical request is audited the same way."""
        if text := object_templates.without_name(body.text, trees.name_of(body.tree)):
            self._templates.forget(text)

    def keep(self, key: object_templates.Key, written: Written) -> None:
        """Store a created object as a template."""
        self._templates.add(key, orjson.loads(written.raw), written.warnings)

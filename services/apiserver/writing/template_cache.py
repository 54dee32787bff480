"""A fast path for creating objects that differ only in name, such as a ReplicaSet's pods.

When a request body is seen for the second time, the object that it produces is kept as a template.
Later requests fill in a name, a UID and timestamps, and skip defaulting, validation and admission.
A template's key includes everything else that those steps depend on.

The handler of a create request calls `key` and then `create`. If `create` returns None, the handler
takes the *full path*, with all those steps, and passes the result to `keep`.
"""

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
from .registry import Written, create_attributes, store_if_absent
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
        if not strategies.of(served).is_templated:
            return None
        if body.repeated:  # the JSON may have duplicate fields, which only the full path reports
            return None
        nameless_json = object_templates.without_name(body.text, trees.name_of(body.tree))
        # `is_repeated` records the body, and says whether an earlier request had the same one.
        if nameless_json is None or not self._templates.is_repeated(nameless_json):
            return None
        attributes = create_attributes(body.tree, resource, namespace, options)
        admission_key = self._admission.of("create", resource).cache_key(attributes)
        if admission_key is None:  # some admission plugin must see every request
            return None
        return (
            resource,
            namespace,
            options.manager,
            options.validation,
            admission_key,
        ), nameless_json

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
        given_name = trees.name_of(body.tree)
        name = given_name
        if not given_name:
            prefix = trees.text_at(body.tree, "metadata.generateName")
            name = names.generated(prefix, self._ids.suffix(names.GENERATED_SUFFIX_LENGTH))
            name_errors = names.dns1123_label_errors(name)
            if name_errors:
                return None
        resource = served.resource
        now_text = timestamps.format(self._clock.now())
        encoded = template.instantiate(name, self._ids.uid(), now_text)
        store = Store(tree={"metadata": {"name": name}}, value=encoded)
        try:
            outcome = await self._transactor.write(
                resource,
                namespace,
                name,
                store_if_absent(resource, name, store),
                dry_run=options.dry_run,
            )
        except AlreadyExists:
            if given_name:
                # The error response carries the same warnings as on the full path.
                for warning in template.warnings:
                    request_notes.warn(warning)
                raise
            return None  # the generated name is taken; the full path tries others
        return Written(outcome.raw, is_new=True, warnings=list(template.warnings))

    def forget(self, body: RequestBody) -> None:
        """Forget an invalid object, so that the next identical request is audited the same way."""
        if nameless_json := object_templates.without_name(body.text, trees.name_of(body.tree)):
            self._templates.forget(nameless_json)

    def keep(self, key: object_templates.Key, written: Written) -> None:
        """Store a created object as a template."""
        self._templates.add(key, orjson.loads(written.raw), written.warnings)

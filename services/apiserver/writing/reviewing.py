"""Runs admission for an update or a delete, including an update that creates the object.

Admission plugins may await, so they cannot run inside a decision. They run before and after it, and
`Review` carries the objects between the steps:

1. `mutation` runs the mutating plugins on the object that the client requests.
2. The decision gets the mutated object from `take_desired`, and passes the final one to `record`.
3. `validation` runs the validating plugins on what was recorded.

All three run again whenever the stored object turns out to have changed.
"""

import dataclasses
from collections.abc import Awaitable, Callable
from functools import partial

from pybernetes.machinery.resource import Json
from pybernetes.schema.scheme import ResourceType

from ..core import meta, strategies, trees
from ..core.writing import scale, versions
from .admission_chain import Attributes, Chain, Stages
from .decision_runner import run_decision

RequestedObject = Callable[[Json | None], Json]
"""Maps the stored object (None if there is none) to the object that the client requests."""

_NO_PLUGINS = Stages((), ())


class Review:
    """The admission state of one write."""

    def __init__(self, chain: Chain, attributes: Attributes, served: ResourceType) -> None:
        resource = served.resource
        strategy = strategies.of(served)
        may_create = (
            attributes.verb == "update"
            and not attributes.subresource
            and strategy.creates_on_update
        )
        self._served = served
        self._attributes = attributes
        self._stages = chain.of(attributes.verb, resource, attributes.subresource)
        self._create_stages = chain.of("create", resource) if may_create else _NO_PLUGINS
        self.has_mutation = bool(self._stages.mutating or self._create_stages.mutating)
        self._mutated_object: Json | None = None
        """The result of mutating admission, until the decision takes it."""
        self._decided_attributes: Attributes | None = None
        """The attributes of the last decision, for validating admission."""

    def mutation(
        self, requested_object: RequestedObject
    ) -> Callable[[Json | None], Awaitable[None]] | None:
        """Return the mutation step to await before each decision; None without mutating plugins."""
        if not self.has_mutation:
            return None

        async def mutate(stored: Json | None) -> None:
            self._mutated_object = None
            old = None
            if stored is not None:
                # Plugins must see the old object in the request's API version.
                old = await run_decision(partial(versions.from_storage, stored, self._served))
            stages, attributes = self._stages_for(old)
            if stages.mutating:
                new = requested_object(old)
                metadata = trees.ensure(new, "metadata")
                meta.match_request_namespace(metadata, attributes.resource, attributes.namespace)
                is_scale = attributes.subresource == "scale"
                if is_scale and old is not None:
                    old = scale.view(old, self._served)  # the object's Scale, to match `new`
                await stages.admit(dataclasses.replace(attributes, old=old, new=new))
                if not is_scale:  # what the plugins added needs defaults too
                    strategies.of(self._served).default_update(new, old or {})
                self._mutated_object = new

        return mutate

    def take_desired(self, old: Json | None, requested_object: RequestedObject) -> Json:
        """Return the result of mutating admission if that has run, else call `requested_object`."""
        mutated_object = self._mutated_object
        self._mutated_object = None
        return requested_object(old) if mutated_object is None else mutated_object

    @property
    def validation(self) -> Callable[[], Awaitable[None]] | None:
        """The validation step to await after each decision; None if no plugin applies."""
        return self._validate if self._stages or self._create_stages else None

    def record(self, old: Json | None, new: Json | None) -> None:
        """Record the decision for validation; `new` is None for a delete."""
        if self._stages or self._create_stages:
            _, attributes = self._stages_for(old)
            self._decided_attributes = dataclasses.replace(attributes, old=old, new=new)

    async def _validate(self) -> None:
        if self._decided_attributes is None:
            return
        self._attributes.charge.end()  # an earlier attempt may still hold the quota lock
        stages, _ = self._stages_for(self._decided_attributes.old)
        if self._decided_attributes.verb == "delete":  # mutating plugins may reject a delete too
            await stages.admit(self._decided_attributes)
        await stages.validate(self._decided_attributes)

    def _stages_for(self, old: Json | None) -> tuple[Stages, Attributes]:
        """Return the plugins and attributes: those of a create if no object is stored."""
        if old is not None:
            return self._stages, self._attributes
        return self._create_stages, dataclasses.replace(self._attributes, verb="create")

"""Applies the bound MutatingAdmissionPolicies to objects.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/mutating.
"""

from functools import partial

import orjson

from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema.types import Type

from ..core import strategies, trees
from ..core.admission.expressions import Fault
from ..core.admission.policies.mutating import MutatingPolicy
from ..decision_runner import run_decision
from ..wire.decode import FieldValidation, normalised
from .chain import Attributes
from .policy_authorizer import AuthorizerChecks
from .policy_matching import Case, Cases, refusal, unconfigured


class Changes(Cases[MutatingPolicy]):
    """Applies mutating policies to objects."""

    _make = MutatingPolicy

    async def make(self, asked: Attributes) -> None:
        """Apply every matching policy. Raises ApiError if any of them fails."""
        rounds, questions = asked.rounds, AuthorizerChecks(self.settings.authorizers(), asked)
        part = rounds.of("MutatingAdmissionPolicy")
        part.begin(asked.new, is_second=rounds.is_second)
        common: Json | None = None
        said: list[str] = []
        for case in [case async for case in self.of(asked)]:  # match against the original object
            by = f'policy "{case.hook.name}" denied request: '
            if case.binding is not None:
                by = (
                    f"policy '{case.hook.name}' with binding '{case.binding.name}' denied request: "
                )
            if case.fault:
                if not case.hook.ignores_faults:
                    said.append(f"{by}{unconfigured(case)}")
                continue
            if common is None:
                common = await self.common(asked, questions)
            key = f"{by}{_place(case.param)}"
            if asked.new is None or (rounds.is_second and not part.is_due(key)):
                continue
            before = orjson.dumps(asked.new)
            faults = await self._change(case, asked, common, questions)
            if not case.hook.ignores_faults:
                said += [f"{by}{fault}" for fault in faults]
            has_changed = orjson.dumps(asked.new) != before
            rounds.is_wanted = rounds.is_wanted or has_changed
            is_reinvocable = case.hook.policy.is_reinvocable
            part.asked(key, is_reinvocable=is_reinvocable, has_changed=has_changed)
        part.end(asked.new)
        if said:
            raise refusal(asked, "", said, "Invalid", 403, whole=said[0])

    async def _change(
        self,
        case: Case[MutatingPolicy],
        asked: Attributes,
        common: Json,
        questions: AuthorizerChecks,
    ) -> list[str]:
        """Apply a policy's mutations in order and return the error messages."""
        policy, faults = case.hook.policy, []
        values = await self.variables(case, asked, common)
        try:
            if not await run_decision(partial(policy.is_meant, values)):
                return []
        except Fault as error:
            return [str(error)]
        type_ = self.views.type_of(case.resource, asked.subresource)
        for mutation in policy.mutations:
            values = await self.variables(case, asked, common)
            try:
                change = partial(policy.changed, mutation, values, type_)
                changed = await run_decision(change)
                if changed is not values["object"]:
                    await self._put(changed, type_, case.resource, asked)
            except Fault as error:
                faults.append(str(error))
        return faults

    async def _put(self, changed: Json, type_: Type, resource: Resource, asked: Attributes) -> None:
        """Replace the request's object with the mutated one, and apply defaults."""
        tree: Json = orjson.loads(orjson.dumps(changed))
        try:
            tree = normalised(tree, type_, FieldValidation.IGNORE).tree
        except ApiError as error:
            raise Fault(error.message) from None
        back = (tree, asked.subresource, resource, asked.resource)
        found = await run_decision(partial(self.views.converted, *back))
        assert found is not None
        assert asked.new is not None
        if asked.subresource != "scale":
            strategies.of(self.views.served(asked.resource)).default(found)
        asked.new.clear()
        asked.new.update(found)


def _place(param: Json | None) -> str:
    return f"{trees.namespace_of(param)}/{trees.name_of(param)}"

"""Applies the bound MutatingAdmissionPolicies to objects.

`writing/reinvocation.py` decides which policies run a second time.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/mutating.
"""

from functools import partial

import orjson

from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema.types import Type

from ..core import strategies, trees
from ..core.admission.policies.mutating import MutatingPolicy
from ..core.rules.expressions import Fault
from ..wire.decode import FieldValidation, normalised
from ..writing.admission_chain import Attributes
from ..writing.decision_runner import run_decision
from .policy_authorizer import AuthorizerChecks
from .policy_matching import Case, Cases, misconfiguration_message, refusal
from .webhook_calls import internal_error


class PolicyMutator(Cases[MutatingPolicy]):
    """Applies mutating policies to objects.

    `run_decision(function)` calls a synchronous function. If the function lacks an input, such as
    an authorizer's answer, that input is fetched and the function is called again.
    """

    _compile_policy = MutatingPolicy

    async def mutate(self, attributes: Attributes) -> None:
        """Apply every matching policy to `attributes.new`, the request's object, in place.

        Raises ApiError if any of them fails.
        """
        is_second_round = attributes.rounds.is_second
        checks = AuthorizerChecks(self.settings.authorizers(), attributes)
        # This record lasts across both rounds. It remembers which cases have run, and marks them as
        # due again when a later case or another plugin changes the object.
        reinvocations = attributes.rounds.of("MutatingAdmissionPolicy")
        reinvocations.begin(attributes.new, is_second=is_second_round)
        shared_variables: Json | None = None
        failures: list[str] = []
        first_reason = ""
        # All cases are matched first, so that one policy's mutation does not select another.
        cases = [case async for case in self.matching_cases(attributes)]
        cases.sort(key=lambda case: not case.fault)  # misconfigurations are reported first
        for case in cases:
            prefix = _denial_prefix(case)
            if case.fault:
                if not case.hook.ignores_faults:
                    failures.append(f"{prefix}{misconfiguration_message(case)}")
                    first_reason = first_reason or "Forbidden"
                continue
            if shared_variables is None:
                shared_variables = await self.shared_variables(attributes, checks)
            # The prefix names the policy and the binding, so with the param it identifies the case.
            case_id = f"{prefix}{_param_key(case.param)}"
            if attributes.new is None or (is_second_round and not reinvocations.is_due(case_id)):
                continue
            before = orjson.dumps(attributes.new)
            faults = await self._apply_policy(case, attributes, shared_variables)
            if faults and not case.hook.ignores_faults:
                failures += [f"{prefix}{fault}" for fault in faults]
                first_reason = first_reason or "Invalid"
            has_changed = orjson.dumps(attributes.new) != before
            if has_changed:
                attributes.rounds.needs_reinvocation = True
            is_reinvocable = case.hook.policy.is_reinvocable
            reinvocations.record_invocation(
                case_id, is_reinvocable=is_reinvocable, has_changed=has_changed
            )
        reinvocations.end(attributes.new)
        if failures:
            raise refusal(
                attributes,
                detail="",
                causes=failures,
                reason=first_reason,
                code=403,
                full_message=failures[0],
            )

    async def _apply_policy(
        self,
        case: Case[MutatingPolicy],
        attributes: Attributes,
        shared_variables: Json,
    ) -> list[str]:
        """Apply a policy's mutations in order and return the error messages."""
        policy = case.hook.policy
        faults = []
        variables = await self.variables(case, attributes, shared_variables)
        try:
            if not await run_decision(partial(policy.matches_conditions, variables)):
                return []
        except Fault as error:
            return [str(error)]
        schema = self.converter.type_of(case.resource, attributes.subresource)
        for mutation in policy.mutations:
            # Build the variables again, so that this mutation sees the result of the last one.
            variables = await self.variables(case, attributes, shared_variables)
            try:
                apply_mutation = partial(policy.changed, mutation, variables, schema)
                mutated = await run_decision(apply_mutation)
                if mutated is not variables["object"]:
                    await self._replace_object(mutated, schema, case.resource, attributes)
            except Fault as error:
                faults.append(str(error))
        return faults

    async def _replace_object(
        self, mutated: Json, schema: Type, resource: Resource, attributes: Attributes
    ) -> None:
        """Replace the request's object with the mutated one, and apply defaults."""
        tree = self._decode(orjson.loads(orjson.dumps(mutated)), schema)  # a deep copy
        convert = partial(
            self.converter.convert,
            tree,
            attributes.subresource,
            source=resource,
            target=attributes.resource,
        )
        converted = await run_decision(convert)
        assert converted is not None
        assert attributes.new is not None
        if attributes.subresource != "scale":  # the resource's defaults do not fit a Scale
            strategy = strategies.of(self.converter.served(attributes.resource))
            strategy.default(converted)
        attributes.new.clear()
        attributes.new.update(converted)

    def _decode(self, tree: Json, schema: Type) -> Json:
        """Check a mutated object against its schema. Raises Fault, Internal.

        Kubernetes decodes a built-in kind strictly, and an error fails the request whatever the
        failurePolicy.
        """
        is_built_in = not schema.handling
        if is_built_in:
            return normalised(tree, schema, FieldValidation.STRICT, make_error=internal_error).tree
        try:
            return normalised(tree, schema, FieldValidation.IGNORE).tree
        except ApiError as error:
            raise Fault(error.message) from None


def _denial_prefix(case: Case[MutatingPolicy]) -> str:
    if case.binding is None:
        return f'policy "{case.hook.name}" denied request: '
    return f"policy '{case.hook.name}' with binding '{case.binding.name}' denied request: "


def _param_key(param: Json | None) -> str:
    return f"{trees.namespace_of(param)}/{trees.name_of(param)}"

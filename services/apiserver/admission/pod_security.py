"""Pod Security Admission (PSA): enforces the level that a namespace's labels set.

`enforcement` is imported only when needed, because most namespaces are privileged.
"""

import asyncio
from typing import Final

from pybernetes.component.clock import Clock
from pybernetes.machinery import errors
from pybernetes.machinery.releases import LATEST
from pybernetes.machinery.resource import Json, Resource

from ..core import request_notes, trees
from ..core.admission.pod_security import levels, templates
from ..core.admission.pod_security.levels import PREFIX, Policy
from ..core.watching.selection import Selection
from ..storage import paths
from ..writing.admission_chain import Attributes
from ..writing.namespaces import NAMESPACES
from .namespace_lifecycle import namespace_entry
from .summary import Objects

PODS: Final = Resource("", "v1", "Pod", "pods", namespaced=True)
_POD_SUBRESOURCES: Final = ("", "ephemeralcontainers", "resize")
CHECKED_MAX: Final = 3_000
"""Maximum number of existing pods checked when a namespace's level becomes stricter."""
CHECK_TIMEOUT_S: Final = 1.0
"""Time limit for checking existing pods."""
CHECK_BATCH_SIZE: Final = 50
"""Number of pods checked before yielding to the event loop."""


class PodSecurity:
    name = "PodSecurity"

    def __init__(
        self, objects: Objects, clock: Clock, configuration: Json, minor: int = LATEST
    ) -> None:
        """`configuration` is a PodSecurityConfiguration. Raises ValueError if it is invalid."""
        self._objects = objects
        self._clock = clock
        defaults = trees.dict_at(configuration, "defaults")
        self._default_policy, causes = levels.default_policy(defaults, minor)
        if causes:
            message = "; ".join(f"{cause.field}: {cause.message}" for cause in causes)
            raise ValueError(f"PodSecurity: {message}")
        self._exempt_users = frozenset(trees.list_at(configuration, "exemptions.usernames"))
        self._exempt_namespaces = frozenset(trees.list_at(configuration, "exemptions.namespaces"))
        self._exempt_runtime_classes = frozenset(
            trees.list_at(configuration, "exemptions.runtimeClasses")
        )

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Match pods, workloads with a pod template, and namespaces."""
        group_resource = (resource.group, resource.plural)
        if verb not in ("create", "update"):
            return False
        if group_resource == ("", "pods"):
            return subresource in _POD_SUBRESOURCES
        return not subresource and (
            group_resource == ("", "namespaces") or templates.has_template(group_resource)
        )

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden for a pod that violates the level, Invalid for bad namespace labels."""
        if attributes.resource.plural == "namespaces":
            await self._validate_namespace(attributes)
            return
        is_exempt = self._annotate_if_exempt(attributes)
        if is_exempt:
            return
        is_pod = attributes.resource.plural == "pods"
        namespace = await namespace_entry(self._objects, attributes.namespace)
        policy, label_errors = levels.policy_of(
            namespace.labels if namespace else {}, self._default_policy
        )
        if not label_errors and policy.is_privileged:
            _annotate_privileged(attributes)
            return
        from ..core.admission.pod_security import enforcement

        is_pod_update = is_pod and attributes.old
        if is_pod_update and not enforcement.changes_images(attributes.new, attributes.old):
            return
        group_resource = (attributes.resource.group, attributes.resource.plural)
        pod = attributes.new if is_pod else templates.template_of(group_resource, attributes.new)
        if pod is None:
            return
        if trees.text_at(pod, "spec.runtimeClassName") in self._exempt_runtime_classes:
            request_notes.annotate(f"{PREFIX}exempt", "runtimeClass")
            return
        if is_pod:
            verdict = enforcement.evaluate_pod(pod, policy, label_errors)
        else:
            verdict = enforcement.evaluate_template(pod, policy, label_errors)
        for key, text in verdict.annotations.items():
            request_notes.annotate(f"{PREFIX}{key}", text)
        if verdict.refusal:
            raise attributes.forbidden(verdict.refusal)
        if verdict.warning:
            request_notes.warn(verdict.warning)

    def cache_key(self, attributes: Attributes) -> str | None:
        """Return "" if the admission result may be cached, and None if it may not.

        It may be cached only in privileged namespaces, since other levels may warn on every
        request. The audit annotation is added here because a cache hit skips `validate`.
        """
        entry = self._objects.of(NAMESPACES).get(paths.key(NAMESPACES, "", attributes.namespace))
        if entry is None:
            return None
        policy, label_errors = levels.policy_of(entry.labels, self._default_policy)
        if label_errors or not policy.is_privileged:
            return None
        is_exempt = self._annotate_if_exempt(attributes)
        if not is_exempt:
            _annotate_privileged(attributes)
        return ""

    def _annotate_if_exempt(self, attributes: Attributes) -> bool:
        """Return whether the user or namespace is exempt."""
        user = attributes.user
        if attributes.namespace in self._exempt_namespaces:
            exemption = "namespace"
        elif user is not None and user.name in self._exempt_users:
            exemption = "user"
        else:
            return False
        request_notes.annotate(f"{PREFIX}exempt", exemption)
        return True

    async def _validate_namespace(self, attributes: Attributes) -> None:
        """Reject newly invalid PSA labels, and warn about pods that a stricter level would deny."""
        name = trees.name_of(attributes.new)
        labels = trees.labels_of(attributes.new)
        if attributes.old is not None and labels == trees.labels_of(attributes.old):
            return
        policy, label_errors = levels.policy_of(labels, self._default_policy)
        old_policy = self._default_policy
        old_label_errors = None
        if attributes.old is not None:
            old_policy, old_label_errors = levels.policy_of(
                trees.labels_of(attributes.old), self._default_policy
            )
        if label_errors and label_errors != old_label_errors:
            raise errors.invalid(attributes.resource, name, label_errors)
        # Existing pods are checked only if the enforced level got stricter, or changed its version.
        if attributes.old is not None and not levels.checks_pods(policy, old_policy):
            return
        if name in self._exempt_namespaces:
            message = levels.exempt_namespace_warning(name, policy, self._default_policy, labels)
            if message:
                request_notes.warn(message)
        elif attributes.old is not None:
            await self._warn_of_pods(name, policy)

    async def _warn_of_pods(self, namespace: str, policy: Policy) -> None:
        """Warn about existing pods that violate the new level; they are not evicted."""
        from ..core.admission.pod_security import enforcement

        deadline_s = self._clock.monotonic_s() + CHECK_TIMEOUT_S
        entries = self._objects.of(PODS).select(
            paths.collection(PODS, namespace), Selection(namespace)
        )
        pods = enforcement.prioritize_pods(
            tree
            for tree in (entry.tree() for entry in entries)
            if trees.text_at(tree, "spec.runtimeClassName") not in self._exempt_runtime_classes
        )
        pods_check = enforcement.ExistingPodsCheck(namespace, policy.enforce)
        checked = 0
        for pod in pods[:CHECKED_MAX]:
            pods_check.check(pod)
            checked += 1
            if checked % CHECK_BATCH_SIZE == 0:
                await asyncio.sleep(0)
                if self._clock.monotonic_s() > deadline_s:
                    break
        for text in pods_check.warnings(checked, len(pods)):
            request_notes.warn(text)


def _annotate_privileged(attributes: Attributes) -> None:
    """Add the audit annotation for a pod admitted at the privileged level."""
    if attributes.resource.plural == "pods":
        # The default `Level` prints as "privileged:latest".
        request_notes.annotate(f"{PREFIX}enforce-policy", str(levels.Level()))

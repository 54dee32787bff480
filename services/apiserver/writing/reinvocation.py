"""Reinvocation: runs a mutating plugin once more if a later one changed the object.

Mutating admission has at most two rounds. In the second, a hook (a webhook or a policy) with
`reinvocationPolicy: IfNeeded` runs again if the object changed after its first invocation.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/reinvocation.go and
.../plugin/webhook/mutating/reinvocationcontext.go.
"""

import orjson

from pybernetes.machinery.resource import Json


class PluginState:
    """The reinvocation state of one plugin's webhooks or policies."""

    __slots__ = ("_invoked", "_last_output", "_to_reinvoke")

    def __init__(self) -> None:
        self._invoked: set[str] = set()
        """Invoked hooks that must be reinvoked if the object changes later."""
        self._to_reinvoke: set[str] = set()
        self._last_output = b""
        """The object's JSON when this plugin finished its last round."""

    def begin(self, new: Json | None, *, is_second: bool) -> None:
        """Start a round. If other plugins changed the object, the invoked hooks are due again."""
        if is_second and orjson.dumps(new) != self._last_output:
            self._schedule_reinvocation()

    def end(self, new: Json | None) -> None:
        """Record the object's state at the end of a round."""
        self._last_output = orjson.dumps(new)

    def is_due(self, name: str) -> bool:
        """Return whether a hook must be reinvoked in the second round."""
        return name in self._to_reinvoke

    def record_invocation(self, name: str, *, is_reinvocable: bool, has_changed: bool) -> None:
        """Record that a hook was invoked."""
        if has_changed:
            self._schedule_reinvocation()
        if is_reinvocable:
            self._invoked.add(name)

    def _schedule_reinvocation(self) -> None:
        self._to_reinvoke |= self._invoked
        self._invoked.clear()


class Rounds:
    """The reinvocation state of all mutating plugins for one object."""

    __slots__ = ("_states", "is_second", "needs_reinvocation")

    def __init__(self) -> None:
        self._states: dict[str, PluginState] = {}
        self.is_second = False
        """Whether the second round is running. The admission chain sets it."""
        self.needs_reinvocation = False
        """Whether a second round is needed. A plugin sets it when a hook changes the object."""

    def begin(self) -> None:
        """Reset the state for a new object."""
        self._states.clear()
        self.is_second = self.needs_reinvocation = False

    def of(self, plugin: str) -> PluginState:
        """Return a plugin's reinvocation state."""
        return self._states.setdefault(plugin, PluginState())

"""Reinvocation: runs a mutating plugin once more if a later one changed the object.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/reinvocation.go and
.../plugin/webhook/mutating/reinvocationcontext.go.
"""

import orjson

from pybernetes.machinery.resource import Json


class Part:
    """What one plugin's webhooks, or policies, did so far."""

    __slots__ = ("_again", "_invoked", "_last")

    def __init__(self) -> None:
        self._invoked: set[str] = set()
        """Those that want to know of later changes."""
        self._again: set[str] = set()
        self._last = b""

    def begin(self, new: Json | None, *, is_second: bool) -> None:
        """Begin a round."""
        if is_second and orjson.dumps(new) != self._last:
            self._recall()

    def end(self, new: Json | None) -> None:
        """Remember what the object is when the round is over."""
        self._last = orjson.dumps(new)

    def is_due(self, name: str) -> bool:
        """Return whether one is asked in the second round."""
        return name in self._again

    def asked(self, name: str, *, is_reinvocable: bool, has_changed: bool) -> None:
        """Take that one was asked."""
        if has_changed:
            self._recall()
        if is_reinvocable:
            self._invoked.add(name)

    def _recall(self) -> None:
        self._again |= self._invoked
        self._invoked.clear()


class Rounds:
    """The rounds in which the plugins complete one object."""

    __slots__ = ("_parts", "is_second", "is_wanted")

    def __init__(self) -> None:
        self._parts: dict[str, Part] = {}
        self.is_second = False
        self.is_wanted = False
        """Somebody has changed the object after plugins that may have to see it again."""

    def begin(self) -> None:
        """Forget everything: the object is a new one."""
        self._parts.clear()
        self.is_second = self.is_wanted = False

    def of(self, plugin: str) -> Part:
        """Return what a plugin remembers."""
        return self._parts.setdefault(plugin, Part())

"""The pod selectors of autoscalers, and which autoscalers select the same pods."""

from collections.abc import Iterable

from pybernetes.api.core_v1 import Pod
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import Key
from pybernetes.machinery import errors, labels
from pybernetes.machinery.labels import Selector

from ...caches import label_keys, match_labels_key


class Selections:
    """The selectors of all HPAs, to detect pods that several of them select.

    A selector is filed under its `match_labels_key`, so few selectors need to be tried for a pod.
    """

    def __init__(self) -> None:
        self._index_keys: dict[Key, str] = {}
        """The index key of each HPA, such as `default/app=web`."""
        self._selectors: dict[str, dict[Key, Selector]] = {}
        """The selectors, by index key and then by HPA."""

    def put(self, key: Key, selector: Selector) -> None:
        """Record an HPA's selector."""
        self.remove(key)
        namespace, _ = key
        index_key = match_labels_key(namespace, _required_labels(selector))
        self._index_keys[key] = index_key
        self._selectors.setdefault(index_key, {})[key] = selector

    def remove(self, key: Key) -> None:
        index_key = self._index_keys.pop(key, None)
        if index_key is not None:
            del self._selectors[index_key][key]
            if not self._selectors[index_key]:
                del self._selectors[index_key]

    def of(self, pods: Iterable[Pod]) -> list[str]:
        """Return the autoscalers that select any of the pods, each as namespace/name.

        Kubernetes: `hpasControllingPodsUnderSelector`.
        """
        # Pods with equal labels match the same selectors, so one of them is enough.
        by_labels = {frozenset(pod.metadata.labels.items()): pod for pod in pods}
        keys = set()
        for pod in by_labels.values():
            for index_key in label_keys(pod):
                for key, selector in self._selectors.get(index_key, {}).items():
                    if selector.matches(pod.metadata.labels):
                        keys.add(key)
        return sorted("/".join(key) for key in keys)


def selector_of(text: str) -> Selector:
    """Parse the selector of a Scale; an empty or malformed one selects nothing."""
    try:
        return labels.parse(text) if text else labels.NOTHING
    except errors.BadRequest:
        return labels.NOTHING


def pods_of(pods: Informer[Pod], namespace: str, selector: Selector) -> list[Pod]:
    """Return the selected pods, using the label index."""
    candidates = pods.by_index("label", match_labels_key(namespace, _required_labels(selector)))
    return [pod for pod in candidates if selector.matches(pod.metadata.labels)]


def _required_labels(selector: Selector) -> dict[str, str]:
    """Return the selector's equality requirements as labels."""
    return {
        requirement.key: requirement.values[0]
        for requirement in selector.requirements
        if requirement.operator == "="
    }

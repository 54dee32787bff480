"""The shape of the metric tables, and their rendering in Prometheus' text format.

prometheus_client is not used here: it builds the whole response in memory, in one step.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

from pybernetes.formats.prometheus import escape_label
from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized

from ..actions import Object

CHUNK_STEPS: Final = 1_000
"""Objects visited plus series written per chunk: about a millisecond of work."""


Samples = Mapping[tuple[str, ...], float]
"""The samples of one object in one family. Maps the values of `Family.labels` to a number.

For example, with the label `phase`: `{("Running",): 1, ("Failed",): 0}`.
"""


@dataclass(frozen=True)
class Family[T: Object]:
    """A metric family: a counter if its name ends in `_total`, otherwise a gauge."""

    name: str
    help: str
    labels: tuple[str, ...]
    """The family's label names, in addition to those that identify the object."""
    samples: Callable[[T], Samples]


@dataclass(frozen=True)
class Table[T: Object]:
    """The families of one kind."""

    kind: type[T]
    name_label: str
    """The label that holds the object's name, such as `pod`."""
    families: tuple[Family[T], ...]
    has_uid_label: bool = False


def render[T: Object](table: Table[T], objects: Sequence[T]) -> Iterator[bytes]:
    """Yield the table's families in chunks of bounded work. A chunk may be empty."""
    for family in table.families:
        type_ = "counter" if family.name.endswith("_total") else "gauge"
        lines = [f"# HELP {family.name} {family.help}\n# TYPE {family.name} {type_}\n"]
        steps = 0
        for obj in objects:
            if samples := family.samples(obj):
                # A line looks like: kube_pod_status_phase{namespace="a",pod="b",phase="Running"} 1
                start = f"{family.name}{{{_identity(table, obj)}"
                for values, number in samples.items():
                    lines.append(f"{start}{_labels(family.labels, values)}}} {number}\n")
            steps += 1 + len(samples)
            if steps >= CHUNK_STEPS:
                yield "".join(lines).encode()
                lines = []
                steps = 0
        yield "".join(lines).encode()


def _identity(table: Table[Any], obj: Object) -> str:
    """Format the labels that identify an object: namespace, name and perhaps uid."""
    meta = obj.metadata
    text = f'{table.name_label}="{escape_label(meta.name)}"'
    if meta.namespace:
        text = f'namespace="{escape_label(meta.namespace)}",{text}'
    return f'{text},uid="{escape_label(meta.uid)}"' if table.has_uid_label else text


@memoized
def _labels(names: Iterable[str], values: Iterable[str]) -> str:
    """Format labels to follow the object's own, each with a leading comma: `,phase="Running"`."""
    pairs = zip(names, values, strict=True)
    return "".join([f',{name}="{escape_label(value)}"' for name, value in pairs])

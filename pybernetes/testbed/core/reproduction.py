"""The lines of a normal test that fails for the same reason as a plan."""

import json
import math
from collections.abc import Iterator

from pybernetes.primitives.dataclass import dataclass

from .faults import Fault
from .plans import Activity, Attempt
from .reference import Difference
from .states import MASK, Key, Path, is_observed_generation

SETTLE = "pyb.settle()"
_FUNCTIONS = ("fnmatch.fnmatch", "json.loads", "threading.Timer", "time.sleep")


@dataclass(frozen=True, slots=True)
class Start:
    """How the test begins."""

    code: tuple[str, ...]
    operator: str
    """The call that starts the operator."""
    namespace: str


def reproduction(attempt: Attempt, difference: Difference, start: Start) -> list[str]:
    """Return the body of the test."""
    lines = [*start.code]
    if any("pods" in each.changed for each in attempt.activities):
        lines.insert(0, '# pods need @pytest.mark.pybernetes(runtime="fake"), or their images')
    objects = _objects(difference.key, start.namespace)
    uids = f'{{each["metadata"]["uid"] for each in {objects}}}'
    plan = attempt.plan
    is_recreated = difference.type == "recreated"
    for number, activity in enumerate(attempt.activities):
        step = activity.step.code.splitlines() if number else [f"operator = {start.operator}"]
        if number == plan.first:
            cause = plan.fault or (Fault("delay_watch") if attempt.has_webhooks else None)
            fault = f"fault = {cause.line(start.namespace)}" if cause else "operator.kill()"
            if plan.fault and plan.is_terminating:
                hold = f"held = pyb.faults.delay_watch({json.dumps(plan.fault.resource)})"
                step = [hold, *step, SETTLE, fault, "held.discard()"]
            else:
                lines.append(fault)
        after = [f"uids = {uids}"] if number == attempt.previous and is_recreated else []
        if number == plan.last:
            lines += _last_step(attempt, step, after, start.namespace)
        else:
            lines += [*step, SETTLE, *_until_ready(activity), *after]
    if is_recreated:
        lines.append(f"assert {uids} == uids")
    else:
        lines += _assertion(difference, start.namespace, math.ceil(attempt.waited_s) or 1)
    used = (each for each in _FUNCTIONS if any(f"{each}(" in line for line in lines))
    return [*(f"import {each.partition('.')[0]}" for each in used), *lines]


def _until_ready(activity: Activity) -> list[str]:
    """Return the lines that wait for the probe delays, which only an exploration skips."""
    pods = (each.new for each in activity.changes if each.key.resource == "pods" and each.new)
    delays = [
        container.get(probe, {}).get("initialDelaySeconds", 0)
        for pod in pods
        for container in pod["spec"]["containers"]
        for probe in ("startupProbe", "readinessProbe")
    ]
    return [f"time.sleep({max(delays)})  # initialDelaySeconds", SETTLE] if any(delays) else []


def _last_step(
    attempt: Attempt, step: list[str], after: list[str], namespace: str
) -> Iterator[str]:
    """Yield the step at which a plan ends; `after` belongs where that step matched."""
    kind = attempt.plan.kind
    restart = ["operator.restart()"]
    is_deaf = kind == "downtime" and attempt.has_webhooks
    restart = ["operator.kill()", "fault.discard()", *restart] if is_deaf else restart
    held = "time.sleep(1)" if attempt.has_churned else SETTLE
    if attempt.blocked_s:
        action = "fault.remove" if kind == "late-watch" or is_deaf else "operator.restart"
        yield f"threading.Timer({math.ceil(attempt.blocked_s)}, {action}).start()"
    yield from step
    if kind == "stale-view":
        yield from (SETTLE, *_until_ready(attempt.activities[attempt.plan.last]))
        yield from (*after, *restart, held, "fault.remove()", SETTLE)
        return
    if not attempt.blocked_s:
        if kind == "late-watch":
            yield from (held, "fault.remove()")
        elif kind == "downtime":
            yield from (SETTLE, *restart)
        else:
            yield from ("fault.wait()", *(restart if attempt.has_restarted else ()))
    if kind == "conflict":
        yield from _other_write(attempt, namespace)
    yield from (SETTLE, *after)


def _other_write(attempt: Attempt, namespace: str) -> Iterator[str]:
    """Yield the change by another client that belongs to a conflict."""
    fault = attempt.plan.fault
    assert fault is not None
    words = ["annotate", fault.resource.partition("/")[0], "--all", "conflict=true"]
    if fault.namespace not in ("", namespace):
        words.append(_scope(fault.namespace))
    yield f"pyb.kubectl({json.dumps(words)[1:-1]})"


def _scope(namespace: str) -> str:
    return "-A" if "*" in namespace else f"-n={namespace}"


def literal(value: object, namespace: str) -> str:
    """Return a value as code, in which a test's random namespace is that of the new test."""
    text = repr(value) if isinstance(value, bool) else json.dumps(value, ensure_ascii=False)
    if not namespace:
        return text
    text = text.replace(f'"{namespace}"', "pyb.namespace")
    return text.replace(namespace, '" + pyb.namespace + "')


def _objects(key: Key, namespace: str) -> str:
    """Return an expression for the list of the objects that a masked key stands for."""
    resource = json.dumps(key.resource)
    name = json.dumps(key.name)
    if key.namespace in ("", namespace):
        listed = f"pyb.list({resource})"
    else:
        scope = _scope(key.namespace)
        listed = f'json.loads(pyb.kubectl("get", {resource}, "{scope}", "-o=json"))["items"]'
    found = 'o["metadata"]["name"]'
    test = f"fnmatch.fnmatch({found}, {name})" if "*" in key.name else f"{found} == {name}"
    return f"[o for o in {listed} if {test}]"


def _assertion(difference: Difference, namespace: str, timeout_s: int) -> list[str]:
    key = difference.key
    if difference.type == "invariant":
        return [f"# now check the invariant {difference.path[0]}"]
    if difference.type not in ("missing", "extra", "field"):
        return []  # one of the lines before fails
    resource = json.dumps(key.resource)
    name = json.dumps(key.name)
    condition = {"missing": '"create"', "extra": '"delete"'}.get(difference.type)
    predicate = "" if condition else _predicate(difference)
    if "*" not in key.name and key.namespace in ("", namespace):
        until = condition or f"lambda o: {predicate}"
        return [f"pyb.wait({resource}, {name}, {until}, timeout_s={timeout_s})"]
    if condition and "*" not in key.namespace + key.name:
        flags = f'"--for={condition[1:]}, "-n={key.namespace}", "--timeout={timeout_s}s"'
        return [f'pyb.kubectl("wait", {resource}, {name}, {flags})']
    quantifier = "any" if difference.expected else "all"
    check = f"{quantifier}({predicate} for o in objects)"
    return [
        f"time.sleep({timeout_s})  # the operator's retry delay",
        f"objects = {_objects(key, namespace)}",
        f"assert len(objects) == {difference.expected[0]}" if condition else f"assert {check}",
    ]


def _predicate(difference: Difference) -> str:
    """Return a condition on the object `o` that the reference meets, and the run does not."""
    values, is_list = _values(difference.path)
    if is_observed_generation(difference.path):
        return f'o["metadata"]["generation"] {"in" if is_list else "=="} {values}'
    for text in (*difference.expected, *difference.found):
        if MASK not in text:
            value = json.loads(text)
            count = difference.reference.count(text)
            if isinstance(value, str) and value.endswith("\n") and not is_list:
                return f'({values} or "").splitlines().count({_literal(value[:-1])}) == {count}'
            if isinstance(value, str) and value.endswith("\n"):
                lines = f'"\\n".join(filter(None, {values})).splitlines()'
                return f"{lines}.count({_literal(value[:-1])}) == {count}"
            if is_list:
                return f"{values}.count({_literal(value)}) == {count}"
            if count or difference.expected:
                return f"{values} {'==' if count else '!='} {_literal(value)}"
    if is_list:
        return f"any({values})" if difference.expected else f"not any({values})"
    return f"{values} is not None" if difference.expected else f"{values} is None"


def _literal(value: object) -> str:
    return json.dumps(value, ensure_ascii=False) if isinstance(value, str) else repr(value)


def _values(path: Path) -> tuple[str, bool]:
    """Return an expression for the value at a path, and whether it is a list of all such values."""
    value = "o"
    loops: list[str] = []
    for index, part in enumerate(path):
        if isinstance(part, str):
            following = path[index + 1 : index + 2]
            default = "" if not following else ", {}" if isinstance(following[0], str) else ", []"
            value += f".get({_literal(part)}{default})"
        else:
            item = f"item{len(loops) or ''}"
            test = f" if {item}.get({_literal(part[0])}) == {_literal(part[1])}" if part else ""
            loops.append(f" for {item} in {value}{test}")
            value = item
    return (f"[{value}{''.join(loops)}]", True) if loops else (value, False)

"""Generates the source code of a pytest test that reproduces a finding of `pybernetes explore`.

The input is a failed attempt. The test uses the `pyb` fixture to perform the same steps and inject
the same fault, and then asserts what the first difference violates. The functions here return
Python source, as lines or as single expressions.

The fault begins before step `plan.first`, and ends after step `plan.last`. How it ends depends on
the plan's kind:

- downtime: the operator is down during these steps, and is then restarted.
- late-watch: its watch events are held back, and are then delivered.
- stale-view: it is restarted, and at first sees the objects as they were when the fault began.
- all others disturb one request, for which the test waits.

If an operator that is down during step 1 leaves a Secret behind, the test is:

    operator = ...  # step 0
    pyb.settle()
    operator.kill()  # the fault begins
    ...  # step 1
    pyb.settle()
    operator.restart()  # the fault ends
    pyb.settle()
    pyb.wait("secrets", "db", "delete", timeout_s=1)  # the assertion
"""

import hashlib
import json
import math
from collections.abc import Iterator

from pybernetes.primitives.dataclass import dataclass

from .faults import Fault
from .plans import Activity, Attempt
from .reference import Difference
from .states import MASK, Key, Path, is_observed_generation, is_secret_value

SETTLE = "pyb.settle()"
_IMPORTED_FUNCTIONS = (
    "fnmatch.fnmatch",
    "hashlib.sha256",
    "json.loads",
    "threading.Timer",
    "time.sleep",
)
"""The functions whose module the test must import if it calls them."""
DIGEST_CHARS = 4
"""Enough of a digest to tell a Secret's values apart, but too little to find one by guessing."""


@dataclass(frozen=True, slots=True)
class Start:
    """How the test begins."""

    code: tuple[str, ...]
    """The lines that set the cluster up."""
    operator: str
    """The call that starts the operator."""
    namespace: str


def reproduction(attempt: Attempt, difference: Difference, start: Start) -> list[str]:
    """Return the body of the test, as lines.

    `difference` is what the test checks. Its `key` names the object, with `*` for generated parts
    of the name, and its `path` names the field.
    """
    lines = [*start.code]
    if any("pods" in activity.changed_resources for activity in attempt.activities):
        lines.insert(0, '# pods need @pytest.mark.pybernetes(runtime="fake"), or their images')
    objects_code = _objects_expression(difference.key, start.namespace)
    uids_code = f'{{each["metadata"]["uid"] for each in {objects_code}}}'
    plan = attempt.plan
    is_recreated = difference.type == "recreated"
    for number, activity in enumerate(attempt.activities):
        is_startup = number == 0
        step_lines = (
            [f"operator = {start.operator}"] if is_startup else activity.step.code.splitlines()
        )
        if number == plan.first:
            set_fault = _fault_statement(attempt, start.namespace)
            if plan.fault and plan.is_terminating:
                # This stale view must show an object in the middle of its deletion. The watch is
                # held back so that the operator cannot finish the deletion before the view is
                # taken.
                hold = f"held = pyb.faults.delay_watch({json.dumps(plan.fault.resource)})"
                step_lines = [hold, *step_lines, SETTLE, set_fault, "held.discard()"]
            else:
                lines.append(set_fault)
        # A recreated object has a new UID. So the test saves the UIDs after the last step whose
        # result was still correct, and compares them at the end.
        is_last_correct_step = number == attempt.previous
        save_uids = [f"uids = {uids_code}"] if is_last_correct_step and is_recreated else []
        if number == plan.last:
            lines += _last_step_lines(attempt, step_lines, save_uids, start.namespace)
        else:
            lines += [*step_lines, SETTLE, *_probe_wait_lines(activity), *save_uids]
    if is_recreated:
        lines.append(f"assert {uids_code} == uids")
    else:
        lines += _assertion_lines(difference, start.namespace, math.ceil(attempt.waited_s) or 1)
    return _imports_for(lines) + lines


def _imports_for(lines: list[str]) -> list[str]:
    """Return the import statements that these lines of code need."""
    imports = []
    for function in _IMPORTED_FUNCTIONS:
        if any(f"{function}(" in line for line in lines):
            module, _, _ = function.partition(".")
            imports.append(f"import {module}")
    return imports


def _fault_statement(attempt: Attempt, namespace: str) -> str:
    """Return the statement that begins the fault. For a downtime, `plan.fault` is None."""
    if attempt.plan.fault:
        return f"fault = {attempt.plan.fault.line(namespace)}"
    if attempt.has_webhooks:  # the operator stays up to serve them, and only misses watch events
        return f"fault = {Fault('delay_watch').line(namespace)}"
    return "operator.kill()"


def _probe_wait_lines(activity: Activity) -> list[str]:
    """Return the lines that wait out the initialDelaySeconds of a step's pods.

    `pybernetes explore` skips these delays, but a test does not.
    """
    pods = (
        change.new for change in activity.changes if change.key.resource == "pods" and change.new
    )
    containers = (container for pod in pods for container in pod["spec"]["containers"])
    delays = [
        container.get(probe, {}).get("initialDelaySeconds", 0)
        for container in containers
        for probe in ("startupProbe", "readinessProbe")
    ]
    return [f"time.sleep({max(delays)})  # initialDelaySeconds", SETTLE] if any(delays) else []


def _last_step_lines(
    attempt: Attempt, step_lines: list[str], save_uids: list[str], namespace: str
) -> Iterator[str]:
    """Yield the lines of a fault's last step, and then the lines that end the fault.

    `save_uids` is the line that saves the objects' UIDs, or empty. For a stale view it comes before
    the restart, and otherwise at the end.
    """
    kind = attempt.plan.kind
    restart = ["operator.restart()"]
    only_holds_watches = kind == "downtime" and attempt.has_webhooks
    if only_holds_watches:
        restart = ["operator.kill()", "fault.discard()", *restart]
    # While the operator keeps writing, `settle` would never return.
    let_operator_act = "time.sleep(1)" if attempt.has_churned else SETTLE
    if attempt.blocked_s:  # the step waits for the operator, so a timer must end the fault
        action = (
            "fault.remove" if kind == "late-watch" or only_holds_watches else "operator.restart"
        )
        yield f"threading.Timer({math.ceil(attempt.blocked_s)}, {action}).start()"
    yield from step_lines
    if kind == "stale-view":
        yield from (SETTLE, *_probe_wait_lines(attempt.activities[attempt.plan.last]))
        yield from (*save_uids, *restart, let_operator_act, "fault.remove()", SETTLE)
        return
    if not attempt.blocked_s:
        yield from _end_of_fault_lines(attempt, restart, let_operator_act)
    if kind == "conflict":
        yield from _conflicting_write_lines(attempt, namespace)
    yield from (SETTLE, *save_uids)


def _end_of_fault_lines(attempt: Attempt, restart: list[str], let_operator_act: str) -> list[str]:
    """Return the lines that end a fault after its last step, or wait until it has fired."""
    if attempt.plan.kind == "late-watch":
        return [let_operator_act, "fault.remove()"]
    if attempt.plan.kind == "downtime":
        return [SETTLE, *restart]
    return ["fault.wait()", *restart] if attempt.has_restarted else ["fault.wait()"]


def _conflicting_write_lines(attempt: Attempt, namespace: str) -> Iterator[str]:
    """Yield the change by another client that belongs to a conflict."""
    fault = attempt.plan.fault
    assert fault is not None
    words = ["annotate", fault.resource.partition("/")[0], "--all", "conflict=true"]
    if fault.namespace not in ("", namespace):
        words.append(_namespace_flag(fault.namespace))
    yield f"pyb.kubectl({', '.join(map(json.dumps, words))})"


def _namespace_flag(namespace: str) -> str:
    return "-A" if "*" in namespace else f"-n={namespace}"


def literal(value: object, namespace: str) -> str:
    """Return a value as code, with `pyb.namespace` in place of the explored run's namespace."""
    text = repr(value) if isinstance(value, bool) else json.dumps(value, ensure_ascii=False)
    if not namespace:
        return text
    text = text.replace(f'"{namespace}"', "pyb.namespace")
    return text.replace(namespace, '" + pyb.namespace + "')


def _objects_expression(key: Key, namespace: str) -> str:
    """Return an expression for the list of objects that match a key, which may contain `*`."""
    resource = json.dumps(key.resource)
    name = json.dumps(key.name)
    if key.namespace in ("", namespace):
        listed = f"pyb.list({resource})"
    else:
        scope = _namespace_flag(key.namespace)
        listed = f'json.loads(pyb.kubectl("get", {resource}, "{scope}", "-o=json"))["items"]'
    actual_name = 'o["metadata"]["name"]'
    test = (
        f"fnmatch.fnmatch({actual_name}, {name})" if "*" in key.name else f"{actual_name} == {name}"
    )
    return f"[o for o in {listed} if {test}]"


def _assertion_lines(difference: Difference, namespace: str, timeout_s: int) -> list[str]:
    """Return the lines that fail if the difference is still there after `timeout_s`."""
    key = difference.key
    if difference.type == "invariant":
        return [f"# now check the invariant {difference.path[0]}"]
    if difference.type not in ("missing", "extra", "field"):
        return []  # for a crash or the like, an earlier line of the test already fails
    resource = json.dumps(key.resource)
    name = json.dumps(key.name)
    awaited_event = {"missing": "create", "extra": "delete"}.get(difference.type)
    predicate = "" if awaited_event else _predicate_code(difference)
    # One object, cluster-scoped or in the test's namespace: the fixture can wait for it.
    if "*" not in key.name and key.namespace in ("", namespace):
        until = f'"{awaited_event}"' if awaited_event else f"lambda o: {predicate}"
        return [f"pyb.wait({resource}, {name}, {until}, timeout_s={timeout_s})"]
    # One object in another namespace: kubectl can wait for its creation or deletion.
    if awaited_event and "*" not in key.namespace + key.name:
        flags = f'"--for={awaited_event}", "-n={key.namespace}", "--timeout={timeout_s}s"'
        return [f'pyb.kubectl("wait", {resource}, {name}, {flags})']
    # Otherwise the test sleeps, lists the matching objects, and checks them once.
    if awaited_event:
        # For missing or extra objects, `expected` holds the correct number of objects.
        check = f"len(objects) == {difference.expected[0]}"
    else:
        quantifier = "any" if difference.expected else "all"
        check = f"{quantifier}({predicate} for o in objects)"
    return [
        f"time.sleep({timeout_s})  # the operator's retry delay",
        f"objects = {_objects_expression(key, namespace)}",
        f"assert {check}",
    ]


def _predicate_code(difference: Difference) -> str:
    """Return a condition on the object `o` that holds without the fault, and fails with it.

    An example is `o.get("spec", {}).get("replicas") == 3`.

    The difference has the field's values as JSON texts. `reference` has all values without the
    fault, `expected` has the values that the failed run lacks, and `found` its surplus values.
    """
    value_code, is_list = _value_expression(difference.path)
    if is_observed_generation(difference.path):
        return f'o["metadata"]["generation"] {"in" if is_list else "=="} {value_code}'
    # Assert that one of the differing values (JSON texts) occurs as often as without the fault.
    for text in (*difference.expected, *difference.found):
        if MASK in text:  # a part of the value differs from run to run
            continue
        value = json.loads(text)
        expected_count = difference.reference.count(text)
        if is_secret_value(difference.key, difference.path):
            digest = hashlib.sha256(value.encode()).hexdigest()[:DIGEST_CHARS]
            digest_code = f'hashlib.sha256(({value_code} or "").encode()).hexdigest()'
            return f'{digest_code}[:{DIGEST_CHARS}] {"==" if expected_count else "!="} "{digest}"'
        is_line_of_text = isinstance(value, str) and value.endswith("\n")
        if is_line_of_text:
            whole_text = (
                f'"\\n".join(filter(None, {value_code}))' if is_list else f'({value_code} or "")'
            )
            return (
                f"{whole_text}.splitlines().count({_plain_literal(value[:-1])}) == {expected_count}"
            )
        if is_list:
            return f"{value_code}.count({_plain_literal(value)}) == {expected_count}"
        if expected_count or difference.expected:
            return f"{value_code} {'==' if expected_count else '!='} {_plain_literal(value)}"
    # No value can be quoted, so the condition is about the field's presence.
    if is_list:
        return f"any({value_code})" if difference.expected else f"not any({value_code})"
    return f"{value_code} is not None" if difference.expected else f"{value_code} is None"


def _plain_literal(value: object) -> str:
    return json.dumps(value, ensure_ascii=False) if isinstance(value, str) else repr(value)


def _value_expression(path: Path) -> tuple[str, bool]:
    """Return an expression for the value at a path, and whether it is a list of all such values.

    The path `("spec", "replicas")` gives `o.get("spec", {}).get("replicas")`. A path that leads
    through the items of a list gives a list comprehension.
    """
    value = "o"
    loops: list[str] = []
    for index, part in enumerate(path):
        if isinstance(part, str):
            arguments = _plain_literal(part)
            if index + 1 < len(path):
                arguments += ", {}" if isinstance(path[index + 1], str) else ", []"
            value += f".get({arguments})"
        else:  # `()` selects all items of a list, and `("name", "web")` the items with that name
            item = f"item{len(loops) or ''}"
            loop = f" for {item} in {value}"
            if part:
                item_key, item_value = part
                loop += (
                    f" if {item}.get({_plain_literal(item_key)}) == {_plain_literal(item_value)}"
                )
            loops.append(loop)
            value = item
    return (f"[{value}{''.join(loops)}]", True) if loops else (value, False)

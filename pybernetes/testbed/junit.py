"""Formats the report of `pybernetes explore` as JUnit XML, for `--junit`."""

import re
from typing import IO
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from .core.plans import UNDISTURBED
from .core.report import Outcome, Report

_NOT_IN_XML = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")
"""Matches what XML forbids: most control characters, surrogates, U+FFFE and U+FFFF."""
HEAD_BYTES = 1024
"""The root element of a report begins within this many bytes."""


def is_report(file: IO[bytes]) -> bool:
    """Return whether a file is a JUnit report, of this or another program."""
    head = file.read(HEAD_BYTES)
    return head.startswith(b"<") and b"<testsuite" in head


def of_report(name: str, report: Report) -> bytes:
    """Return a test suite: one case for the runs without faults, and one for each fault plan."""
    suite = _add_element(None, "testsuite", name=name, time=f"{report.duration_s:.3f}")
    races = [finding for finding in report.findings if not finding.plans]
    case = _add_case(suite, name=UNDISTURBED)  # stands for all runs without faults
    if races:
        text = "\n\n".join(race.text for race in races)
        _add_element(case, "failure", text, message=races[0].title)
    finding_by_plan = {plan: finding for finding in report.findings for plan in finding.plans}
    for result in report.results:
        case = _add_case(suite, result.plan, result.duration_s)
        if finding := finding_by_plan.get(result.plan):
            _add_element(case, "failure", finding.text, message=finding.title)
        elif result.outcome is not Outcome.PASSED:
            # "skipped" covers runs that prove nothing, as when the fault never happened.
            tag = "error" if result.is_unfinished else "skipped"
            _add_element(case, tag, result.detail, message=result.outcome.value)
    _add_element(suite, "system-out", "\n".join((*report.remarks, *report.notes, report.summary)))
    return _serialize(suite)


def of_error(name: str, message: str) -> bytes:
    """Return a test suite for an exploration that could not start."""
    suite = _add_element(None, "testsuite", name=name)
    case = _add_case(suite, name=UNDISTURBED)
    first_line = message.partition("\n")[0]
    _add_element(case, "error", message, message=first_line)
    return _serialize(suite)


def _add_case(suite: Element, name: str, duration_s: float = 0) -> Element:
    names = {"classname": suite.attrib["name"], "name": name}
    return _add_element(suite, "testcase", **names, time=f"{duration_s:.3f}")


def _add_element(parent: Element | None, tag: str, text: str = "", /, **attributes: str) -> Element:
    attributes = {name: _escape_for_xml(value) for name, value in attributes.items()}
    element = Element(tag, attributes) if parent is None else SubElement(parent, tag, attributes)
    element.text = _escape_for_xml(text)
    return element


def _escape_for_xml(text: str) -> str:
    """Spell out the characters that XML cannot hold, such as those of terminal colours."""
    return _NOT_IN_XML.sub(lambda match: ascii(match.group()).strip("'"), text)


def _serialize(suite: Element) -> bytes:
    """Add the totals to a suite, and return the whole XML document."""
    tags = {"tests": "testcase", "failures": "failure", "errors": "error", "skipped": "skipped"}
    for attribute, tag in tags.items():
        suite.set(attribute, str(len(suite.findall(f".//{tag}"))))
    root = Element("testsuites")
    root.append(suite)
    indent(root)
    document: bytes = tostring(root, "utf-8", xml_declaration=True)
    return document + b"\n"

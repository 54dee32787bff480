"""Validate the dashboards against Grafana's schema, using the type annotations of its SDK."""

import json
import re
from collections.abc import Iterator
from enum import Enum
from functools import cache
from itertools import combinations
from types import UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints

import pytest
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.cog.plugins import register_default_plugins
from grafana_foundation_sdk.cog.runtime import panelcfg_config
from grafana_foundation_sdk.models import units
from grafana_foundation_sdk.models.dashboard import Dashboard, DataTransformerConfig

from tests.support.prometheus import dashboards

UNITS = {getattr(units, name) for name in units.__annotations__}
COLUMNS = 24
GRID_PX = 1366 - 300 - 32
"""A small laptop's screen, without Grafana's menu and margins."""
PANEL_MARGIN_PX = 20
DEFAULT_COLUMN_PX = 150
hints_of = cache(get_type_hints)


def mistyped(value: Any, hint: Any, path: str) -> Iterator[str]:
    """Yield the fields that contradict their annotations, which `from_json` does not check."""
    origin = get_origin(hint)
    arguments = get_args(hint)
    if origin in (Union, UnionType):
        errors = [list(mistyped(value, each, path)) for each in arguments]
        yield from max(errors, key=lambda item: (not item, item != [path]))
    elif origin is list and isinstance(value, list):
        for index, each in enumerate(value):
            yield from mistyped(each, arguments[0], f"{path}.{index}")
    elif origin is Literal or (origin is None and issubclass(hint, Enum)):
        if value not in (arguments or [each.value for each in hint]):
            yield path
    # `from_json` does not parse this field
    elif hint is DataTransformerConfig and isinstance(value, dict):
        yield from mistyped(hint.from_json(value), hint, path)
    elif not isinstance(value, (int, float) if hint is float else origin or hint):
        yield path
    elif hasattr(value, "to_json"):
        for name, each in hints_of(type(value)).items():
            yield from mistyped(getattr(value, name), each, f"{path}.{name}")


def problems(dashboard: dict) -> list[str]:
    register_default_plugins()
    model = Dashboard.from_json(dashboard)
    panels = dashboard["panels"]
    errors = list(mistyped(model, Dashboard, ""))
    if json.loads(json.dumps(model, cls=JSONEncoder)) != dashboard:
        errors.append("an unknown or missing field")
    if len({panel["id"] for panel in panels}) < len(panels):
        errors.append("a repeated panel id")
    areas = [cells(**panel["gridPos"]) for panel in panels]
    if not all(first.isdisjoint(second) for first, second in combinations(areas, 2)):
        errors.append("an overlap")
    return errors + [
        item for panel in panels if panel["type"] != "row" for item in panel_problems(panel)
    ]


def cells(x: int, y: int, w: int, h: int) -> set[tuple[int, int]]:
    return {(column, row) for column in range(x, x + w) for row in range(y, y + h)}


def panel_problems(panel: dict) -> Iterator[str]:
    fields = panel["fieldConfig"]
    queries = panel["targets"]
    overrides = [item for each in fields["overrides"] for item in each["properties"]]
    used = {item["value"] for item in overrides if item["id"] == "unit"}
    if not {fields["defaults"].get("unit", "none"), *used} <= UNITS:
        yield "an unknown unit"
    if panelcfg_config(panel["type"]) is None:
        yield "an unknown panel type"
    if panel["gridPos"]["x"] + panel["gridPos"]["w"] > COLUMNS:
        yield "a panel outside the grid"
    if len({query["refId"] for query in queries}) < len(queries):
        yield "a repeated refId"
    if {each["datasource"]["uid"] for each in (panel, *queries)} != {"${datasource}"}:
        yield "another data source"
    if any(re.search(r"\b(or(?! 0 \*)|vector|absent)\b", query["expr"]) for query in queries):
        yield "a query that hides a missing metric"
    if any("by (phase)" in query["expr"] for query in queries):
        colors = {name: each["fixedColor"] for name, each in overridden(panel, "color").items()}
        if (colors.get("Running"), colors.get("Failed"), len({*colors.values()})) != (
            "green",
            "red",
            5,
        ):
            yield "a phase without a color of its own"
    if panel["type"] == "table":
        widths = overridden(panel, "custom.minWidth") | overridden(panel, "custom.width")
        names = panel["transformations"][-1]["options"]["renameByName"].values()
        needed = PANEL_MARGIN_PX + sum(widths.get(each, DEFAULT_COLUMN_PX) for each in names)
        if needed > GRID_PX * panel["gridPos"]["w"] / COLUMNS:
            yield f"a hidden column in {panel['title']}"


def overridden(panel: dict, option: str) -> dict[str, Any]:
    return {
        each["matcher"]["options"]: item["value"]
        for each in panel["fieldConfig"]["overrides"]
        for item in each["properties"]
        if item["id"] == option
    }


@pytest.mark.sampled
@pytest.mark.parametrize("name", dashboards())
def test_a_dashboard_is_valid(name: str) -> None:
    assert problems(dashboards()[name]) == []


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("path", "value", "problem"),
    [
        ("title", 5, ".panels.1.title"),
        ("options.graphMode", "bogus", ".panels.1.options.graph_mode"),
        ("targets.0.instant", "yes", ".panels.1.targets.0.instant"),
        ("options.graphmode", "none", "an unknown or missing field"),
        ("id", 1, "a repeated panel id"),
        ("gridPos.w", 5, "an overlap"),
        ("gridPos.x", 24, "a panel outside the grid"),
        ("fieldConfig.defaults.unit", "byte", "an unknown unit"),
        ("type", "stats", "an unknown panel type"),
        ("datasource.uid", "mine", "another data source"),
    ],
)
def test_injected_dashboard_error_is_detected(path: str, value: object, problem: str) -> None:
    dashboard = dashboards()["cluster"]
    *parents, last = (int(item) if item.isdigit() else item for item in path.split("."))
    tree = dashboard["panels"][1]
    for each in parents:
        tree = tree[each]
    tree[last] = value
    assert problems(dashboard) == [problem]

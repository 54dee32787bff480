"""The panels, variables and layout that all dashboards share, built with Grafana's SDK."""

from collections.abc import Mapping, Sequence
from string import ascii_uppercase

from grafana_foundation_sdk.builders import common, dashboard, prometheus
from grafana_foundation_sdk.builders import stat as stats
from grafana_foundation_sdk.builders import table as tables
from grafana_foundation_sdk.builders import timeseries as graphs
from grafana_foundation_sdk.models import common as look
from grafana_foundation_sdk.models import dashboard as model
from grafana_foundation_sdk.models.prometheus import PromQueryFormat, QueryEditorMode

Panel = stats.Panel | graphs.Panel | tables.Panel
Steps = Sequence[tuple[float | None, str]]
"""Thresholds, as pairs of a lower bound and a color. The first bound is None."""

DATASOURCE = model.DataSourceRef(type_val="prometheus", uid="${datasource}")
TAG = "pybernetes"
COLUMNS = 24
STAT_HEIGHT = 4
HEIGHT = 8
SERIES_MAX = 15
"""The maximum number of series in a graph of pods, nodes or resources, which may number
thousands.
"""
HEADER_ICONS_PX = 55
CHARACTER_PX = 7
"""A column of values is as wide as its header, which leaves the rest to the names."""
LABEL_WIDTHS_MIN_PX = {"namespace": 115, "severity": 110, "pod": 250, "reason": 220, "object": 250}
NAME_WIDTH_MIN_PX = 165
"""The minimum width of a table's other labels."""

NEUTRAL: Steps = ((None, "text"),)
NONE_IS_GOOD: Steps = ((None, "green"), (1, "red"))
NONE_IS_USUAL: Steps = ((None, "green"), (1, "orange"))
ONE_IS_GOOD: Steps = ((None, "red"), (1, "green"))


def limits(warning: float, critical: float) -> Steps:
    """Return thresholds for a metric where lower is better."""
    return ((None, "green"), (warning, "orange"), (critical, "red"))


def sum_by(query: str, by: str = "") -> str:
    """Return the PromQL for a sum, grouped by the comma-separated labels in `by`, if any."""
    return f"sum by ({by}) ({query})" if by else f"sum({query})"


def rate(series: str, by: str = "") -> str:
    """Return the PromQL for the sum of counters' rates."""
    return sum_by(f"rate({series}[$__rate_interval])", by)


def quantile(share: float, histogram: str, selector: str, by: str = "") -> str:
    """Return the PromQL for a quantile of a histogram."""
    buckets = rate(f"{histogram}_bucket{{{selector}}}", f"{by}, le" if by else "le")
    return f"histogram_quantile({share}, {buckets})"


def percentiles(histogram: str, selector: str) -> dict[str, str]:
    """Return the queries of a latency graph."""
    return {f"p{percent}": quantile(percent / 100, histogram, selector) for percent in (50, 90, 99)}


def top(query: str) -> str:
    """Return the PromQL for the largest series of a query."""
    return f"topk({SERIES_MAX}, {query})"


def _query(index: int, expr: str) -> prometheus.Dataquery:
    query = prometheus.Dataquery().ref_id(ascii_uppercase[index]).datasource(DATASOURCE)
    return query.expr(expr).editor_mode(QueryEditorMode.CODE)


def _thresholds(steps: Steps) -> dashboard.ThresholdsConfig:
    config = dashboard.ThresholdsConfig().mode(model.ThresholdsMode.ABSOLUTE)
    return config.steps([model.Threshold(value, color) for value, color in steps])


def stat(title: str, expr: str, unit: str = "short", steps: Steps = NEUTRAL) -> stats.Panel:
    """Return a panel that shows the current value of a query with one series."""
    return (
        stats.Panel()
        .title(title)
        .height(STAT_HEIGHT)
        .with_target(_query(0, expr).instant())
        .unit(unit)
        .thresholds(_thresholds(steps))
        .color_scheme(dashboard.FieldColor().mode(model.FieldColorModeId.THRESHOLDS))
        .color_mode(look.BigValueColorMode.VALUE)
        .graph_mode(look.BigValueGraphMode.NONE)
        .reduce_options(common.ReduceDataOptions().calcs(["lastNotNull"]).values(False))
        .no_value("-")
    )


def graph(
    title: str,
    queries: Mapping[str, str],
    unit: str = "short",
    *,
    stacked: bool = False,
    steps: Steps = (),
    colors: Mapping[str, str] | None = None,
) -> graphs.Panel:
    """Return a time series panel; `queries` and `colors` are keyed by legend."""
    legend = common.VizLegendOptions().show_legend(True).display_mode(look.LegendDisplayMode.LIST)
    tooltip = common.VizTooltipOptions().mode(look.TooltipDisplayMode.MULTI)
    panel = (
        graphs.Panel()
        .title(title)
        .height(HEIGHT)
        .unit(unit)
        .min(0)
        .line_width(1)
        .fill_opacity(40 if stacked else 8)
        .show_points(look.VisibilityMode.AUTO)
        .color_scheme(dashboard.FieldColor().mode(model.FieldColorModeId.PALETTE_CLASSIC))
        .legend(legend.placement(look.LegendPlacement.BOTTOM))
        .tooltip(tooltip.sort(look.SortOrder.DESCENDING))
    )
    for index, (name, expr) in enumerate(queries.items()):
        panel.with_target(_query(index, expr).range().legend_format(name))
    if stacked:
        panel.stacking(common.StackingConfig().mode(look.StackingMode.NORMAL))
    if steps:
        style = common.GraphThresholdsStyleConfig().mode(look.GraphThresholdsStyleMode.DASHED)
        panel.thresholds(_thresholds(steps)).thresholds_style(style)
    for name, color in (colors or {}).items():
        fixed = dashboard.FieldColor().mode(model.FieldColorModeId.FIXED).fixed_color(color)
        panel.override_by_name(name, [model.DynamicConfigValue("color", fixed.build())])
    return panel


def table(
    title: str,
    labels: Sequence[str],
    columns: Mapping[str, str],
    *,
    units: Mapping[str, str] | None = None,
    steps: Mapping[str, Steps] | None = None,
) -> tables.Panel:
    """Return a table with a row for each set of `labels`, sorted by the first of `columns`."""
    # Grafana numbers the value fields only if there are several queries.
    fields = [f"Value #{letter}" for letter in ascii_uppercase] if len(columns) > 1 else ["Value"]
    names = {label: label.removesuffix("name").strip("_").capitalize() for label in labels}
    names |= dict(zip(fields, columns, strict=False))
    organize = {
        "excludeByName": {"Time": True},
        "indexByName": {name: index for index, name in enumerate(names)},
        "renameByName": names,
    }
    panel = (
        tables.Panel()
        .title(title)
        .height(HEIGHT)
        .filterable(True)
        .no_value("None")
        .with_transformation(model.DataTransformerConfig("merge", options={}))
        .with_transformation(model.DataTransformerConfig("organize", options=organize))
        .sort_by([common.TableSortByFieldState().display_name(next(iter(columns))).desc(True)])
    )
    for index, expr in enumerate(columns.values()):
        panel.with_target(_query(index, expr).instant().format(PromQueryFormat.TABLE))
    for label in labels:
        width = LABEL_WIDTHS_MIN_PX.get(label, NAME_WIDTH_MIN_PX)
        panel.override_by_name(names[label], [model.DynamicConfigValue("custom.minWidth", width)])
    for name in columns:
        width = HEADER_ICONS_PX + CHARACTER_PX * len(name)
        panel.override_by_name(name, [model.DynamicConfigValue("custom.width", width)])
    for name, unit in (units or {}).items():
        panel.override_by_name(name, [model.DynamicConfigValue("unit", unit)])
    for name, colors in (steps or {}).items():
        thresholds = model.DynamicConfigValue("thresholds", _thresholds(colors).build())
        text = model.DynamicConfigValue("custom.cellOptions", {"type": "color-text"})
        panel.override_by_name(name, [thresholds, text])
    return panel


def process(selector: str, name: str = "instance") -> list[Panel]:
    """Return the resource usage of a component's processes, named by a label."""
    legend = "{{" + name + "}}"
    memory = f"sum by ({name}) (process_resident_memory_bytes{{{selector}}})"
    return [
        graph("CPU (cores)", {legend: rate(f"process_cpu_seconds_total{{{selector}}}", name)}),
        graph("Resident memory", {legend: memory}, "bytes"),
        graph("Open files", {legend: f"sum by ({name}) (process_open_fds{{{selector}}})"}),
    ]


def variable(label: str, series: str) -> dashboard.QueryVariable:
    """Return a variable with the values of a label; all are selected at first."""
    return (
        dashboard.QueryVariable(label)
        .label(label.capitalize())
        .datasource(DATASOURCE)
        .query(f"label_values({series}, {label})")
        .refresh(model.VariableRefresh.ON_TIME_RANGE_CHANGED)
        .sort(model.VariableSort.ALPHABETICAL_ASC)
        .multi(True)
        .include_all(True)
        .all_value(".*")
        .current(model.VariableOption(selected=True, text="All", value="$__all"))
    )


def build(
    title: str,
    variables: Sequence[dashboard.QueryVariable],
    sections: Mapping[str, Sequence[Sequence[Panel]]],
) -> model.Dashboard:
    """Return a dashboard. Each section has lines of panels, which share the width equally."""
    source = dashboard.DatasourceVariable("datasource").label("Data source").type("prometheus")
    others = dashboard.DashboardLink("Pybernetes").type(model.DashboardLinkType.DASHBOARDS)
    builder = (
        dashboard.Dashboard(f"Pybernetes / {title}")
        .uid(f"pybernetes-{title.lower().replace(' ', '-')}")
        .tags([TAG])
        .time("now-30m", "now")
        .refresh("30s")
        .tooltip(model.DashboardCursorSync.CROSSHAIR)
        .link(others.tags([TAG]).as_dropdown(True).keep_time(True))
        .with_variable(source.current(model.VariableOption(text="Pybernetes", value="pybernetes")))
    )
    for query_variable in variables:
        builder.with_variable(query_variable)
    for name, lines in sections.items():
        builder.with_row(dashboard.Row(name))
        for line in lines:
            assert COLUMNS % len(line) == 0, f"{title}, {name}: {len(line)} panels leave a gap"
            for panel in line:
                builder.with_panel(panel.datasource(DATASOURCE).span(COLUMNS // len(line)))
    built = builder.build()
    for number, panel in enumerate(built.panels, start=1):
        panel.id_val = number
    return built

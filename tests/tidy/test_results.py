"""The published figures agree with docs/results.json."""

import re

import pytest

from tests.benchmarks import results, results_page


def table(ratios, **more):
    figure = {"unit": "/s", "ours": ratios, "theirs": [1], "ratios": ratios, "peer": "etcd"}
    return {"figures": {"puts": {**figure, "command": "b.py", **more}, "new": {}}}


@pytest.mark.parametrize(
    ("ratios", "cell", "label"),
    [
        ([0.6, 0.8, 1.4], "tie: 0.80 (0.60\N{EN DASH}1.40)", "tie"),
        ([1.004, 1.2, 1.3], "tie: 1.20 (1.00\N{EN DASH}1.30)", "tie"),
        ([1.01, 1.2, 1.3], "1.20 (1.01\N{EN DASH}1.30)", "1.20"),
        ([0.5], "0.50", "0.50"),
    ],
)
def test_a_ratio_whose_range_includes_one_is_a_tie(ratios, cell, label):
    assert f"| {cell} |\n" in results_page.markdown(table(ratios))
    chart = results_page.chart({"store": table(ratios)})
    assert f">{label}</text>" in chart
    assert ('width="0"' in chart) == (label == "tie")


def test_the_processor_is_shown_if_it_was_recorded():
    named = table([2], processor="Xeon")
    assert "Measured on Xeon by `b.py`." in results_page.markdown(named)
    assert ">Measured on Xeon<" in results_page.chart({"store": named})
    assert "Measured by `b.py`." in results_page.markdown(table([2]))
    assert "Measured" not in results_page.chart({"store": table([2])})


def test_the_transport_is_shown_for_each_row_only_if_they_differ():
    shown = table([2], processor="Xeon", transport="h2")
    assert "Measured on Xeon with transport h2 by `b.py`." in results_page.markdown(shown)
    assert "| h2 |" not in results_page.markdown(shown)
    shown["figures"]["new"] = {**shown["figures"]["puts"], "transport": "grpcio"}
    assert re.findall(r"\| (h2|grpcio) \|", results_page.markdown(shown)) == ["h2", "grpcio"]


def test_pages_and_chart_are_current() -> None:
    for path, text in results_page.generated(results.load()).items():
        assert path.read_text("utf-8") == text, f"{path.name} is stale: run `make bench-chart`"


def test_every_figure_is_published_once() -> None:
    tables = results.load()
    page = results.FILE.with_name("performance.md").read_text("utf-8")
    assert [at[2] for at in results_page.TABLE.finditer(page)] == list(tables)
    assert [x for each in tables.values() for x in each["figures"]] == list(results.figures(tables))


def test_a_column_that_another_table_shows_is_omitted():
    shown = table([2]) | {"omitted_columns": {"etcd": ["ours"]}}
    assert "| measurement | etcd | ratio |\n" in results_page.markdown(shown)


def test_the_readme_quotes_only_generated_figures() -> None:
    prose = " ".join(re.sub(r"(?s)```.*?```", "", results_page.README.read_text("utf-8")).split())
    rest = re.sub("|".join(results_page.HEADLINES), "", prose)
    quoted = re.findall(r".{0,20}\d (?:m?s|[MG]iB|times)\b", rest)
    assert quoted == [], "use a wording of results_page.HEADLINES, or add one"

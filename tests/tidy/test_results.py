"""The published figures agree with docs/results.json."""

import re

from tests.benchmarks import results, results_page


def test_pages_and_chart_are_current() -> None:
    for path, text in results_page.generated(results.load()).items():
        assert path.read_text("utf-8") == text, f"{path.name} is stale: run `make bench-chart`"


def test_every_figure_is_published_once() -> None:
    tables = results.load()
    page = results.FILE.with_name("performance.md").read_text("utf-8")
    assert [at[2] for at in results_page.TABLE.finditer(page)] == list(tables)
    assert [x for each in tables.values() for x in each["figures"]] == list(results.figures(tables))


def test_headline_pages_quote_only_generated_figures() -> None:
    for page in results_page.HEADLINE_PAGES:
        prose = " ".join(re.sub(r"(?s)```.*?```", "", page.read_text("utf-8")).split())
        rest = re.sub("|".join(results_page.HEADLINES), "", prose)
        quoted = re.findall(r".{0,20}\d (?:m?s|[MG]iB|times)\b", rest)
        assert quoted == [], f"{page.name}: use a wording of results_page.HEADLINES, or add one"

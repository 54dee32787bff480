import msgspec
import pytest

from pybernetes.console.core.params import Listing
from pybernetes.console.core.rows import Rows
from pybernetes.console.core.tables import Column, TableRow, parse


def row(namespace: str, name: str, cell: object = "", created: str = "") -> TableRow:
    metadata = {"namespace": namespace, "name": name, "creationTimestamp": created}
    return TableRow(msgspec.Raw(msgspec.json.encode({"metadata": metadata})), [name, cell])


def rows_of(column: Column, *table_rows: TableRow) -> Rows:
    rows = Rows()
    rows.set_columns((Column("Name", format="name"), column))
    for each in table_rows:
        rows.put(each)
    return rows


def listed(rows: Rows, sort: str, field: str = "name") -> list:
    return [each[field] for each in rows.page(Listing(resource="r", sort=sort))["rows"]]


@pytest.mark.parametrize(
    ("column", "cells"),
    [
        (Column("Value"), ["-10", "-2", "500m", "1.25", "1.5", "900Mi", "1Gi", "<none>"]),
        (Column("Ready"), ["2/10", "10/10"]),
        (Column("Seen", "date"), ["95s", "5m", "5m3s", "2h", "3d"]),
    ],
)
def test_cells_sort_by_their_value(column: Column, cells: list[str]) -> None:
    rows = rows_of(column, *(row("n", str(-index), cell) for index, cell in enumerate(cells)))
    assert listed(rows, column.name, "cells") == [(cell,) for cell in cells]


def test_every_sort_order_is_updated_on_changes() -> None:
    table_rows = [("b", "p-10", 1, "2026"), ("b", "p-9", 2, "2024"), ("a", "q", 3, "2025")]
    rows = rows_of(Column("N"), *(row(*each) for each in table_rows))
    assert listed(rows, "Name") == ["p-9", "p-10", "q"]
    assert listed(rows, "") == ["q", "p-9", "p-10"]
    assert listed(rows, "Age") == ["p-10", "q", "p-9"]
    assert listed(rows, "N") == ["p-10", "p-9", "q"]
    rows.put(row("b", "p-10", 30, "2026"))
    rows.remove(("a", "q"))
    assert [listed(rows, sort) for sort in ("N", "", "Name")] == [["p-9", "p-10"]] * 3


def test_the_restarts_cell_omits_the_relative_time() -> None:
    rows = rows_of(Column("Restarts"), row("n", "p", "3 (5m2s ago)"))
    assert listed(rows, "", "cells") == [("3",)]


def test_non_table_list_yields_rows_without_cells() -> None:
    rows = Rows()
    for each in parse(b'{"items": [{"metadata": {"name": "a"}}]}', is_list=True).rows:
        rows.put(each)
    assert listed(rows, "") == ["a"]


def test_pods_sort_by_their_latest_usage_with_unmeasured_ones_lowest() -> None:
    rows = Rows("pods")
    rows.set_columns((Column("Name", format="name"), Column("Status")))
    rows.set_usage({("n", "a"): ("900m", "1Mi")})
    for name in "abc":
        rows.put(row("n", name, "Running"))
    assert listed(rows, "CPU") == ["b", "c", "a"]
    rows.set_usage({("n", "b"): ("20m", "1Mi"), ("n", "c"): ("3m", "2Mi")})
    assert listed(rows, "CPU", "cells") == [
        ("Running", "", ""),
        ("Running", "3m", "2Mi"),
        ("Running", "20m", "1Mi"),
    ]

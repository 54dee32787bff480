"""Released protos stay compatible, and the check finds each kind of break."""

import runpy
from pathlib import Path

import pytest

from tests.support.paths import ROOT

main = runpy.run_path(str(ROOT / "tools" / "released_protos.py"))["main"]

RELEASED = """
syntax = "proto3";
package shop.v1;
service Shop {
  rpc Get(Item) returns (Item);
  rpc Watch(Item) returns (stream Item);
}
message Item {
  string short_name = 1;
  optional int32 count = 2;
  repeated string tags = 3;
  map<string, int64> prices = 4;
  oneof place { string shelf = 5; string box = 6; }
  message Part { bool is_spare = 1; }
}
message Empty {}
enum Color { RED = 0; BLUE = 1; }
"""


def test_the_protos_are_compatible_with_every_release() -> None:
    assert main([]) == 0


@pytest.fixture
def check(tmp_path: Path):
    """Checks a text against RELEASED."""

    def check(text: str, *flags: str) -> int:
        (tmp_path / "shop.proto").write_text(text)
        return main([f"--protos={tmp_path}", f"--baseline={tmp_path / 'baseline'}", *flags])

    (tmp_path / "baseline").touch()
    assert check(RELEASED, "--release") == 0
    return check


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("old", "new", "reported"),
    [
        ("string short_name = 1;", "reserved 1;", "Item: 1:short_name:string was removed"),
        ("short_name = 1", "short_name = 9", "Item: 1:short_name:string was removed"),
        ("short_name = 1", "name = 1", "became 1:name:string"),
        ("short_name = 1", 'short_name = 1 [json_name = "n"]', "became 1:short_name:string=n"),
        ("int32 count", "sint32 count", "became 2:count:sint32?"),
        ("optional int32", "int32", "2:count:int32? became 2:count:int32"),
        ("repeated string", "string", "3:tags:[]string became 3:tags:string"),
        ("string short_name", "repeated string short_name", "became 1:short_name:[]string"),
        ("string, int64", "string, double", "became 4:prices:map<string,double>"),
        ("string box = 6; }", "} string box = 6;", "6:box:string@place became 6:box:string"),
        ("bool is_spare", "string is_spare", "Item.Part: 1:is_spare:bool became"),
        ("message Empty {}", "", "message shop.v1.Empty was removed"),
        ("BLUE = 1;", "", "Color: 1:BLUE was removed"),
        ("BLUE = 1;", "BLUE = 2;", "Color: 1:BLUE was removed"),
        ("BLUE", "AZURE", "1:BLUE became 1:AZURE"),
        ("rpc Get", "rpc Read", "Shop: Get:Item>Item was removed"),
        ("Get(Item)", "Get(Empty)", "became Get:Empty>Item"),
        ("Get(Item)", "Get(stream Item)", "became Get:*Item>Item"),
        ("(stream Item)", "(Item)", "became Watch:Item>Item"),
        ("service Shop", "service Store", "service shop.v1.Shop was removed"),
        ("shop.v1", "shop.v2", "message shop.v1.Item was removed"),
    ],
)
def test_breaking_change_is_reported_and_cannot_be_released(
    check, capsys, old, new, reported
) -> None:
    assert check(RELEASED.replace(old, new), "--release") == 1
    assert reported in capsys.readouterr().out
    assert check(RELEASED) == 0


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("message Empty {}", "message Empty { string note = 1; }"),
        ("message Empty {}", "message Empty {} message More {}"),
        ("BLUE = 1;", "BLUE = 1; GREEN = 2;"),
        ("service Shop {", "service Shop { rpc Put(Item) returns (Empty);"),
        ("string short_name", "optional string short_name"),
    ],
)
def test_proto_addition_is_compatible_and_cannot_be_removed_once_released(check, old, new) -> None:
    changed = RELEASED.replace(old, new)
    assert [check(changed), check(RELEASED)] == [0, 0]
    assert [check(changed, "--release"), check(RELEASED)] == [0, 1]

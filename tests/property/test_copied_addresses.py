"""Whatever a copy rewrites stays valid and means the same; what it cannot move, it names."""

import random
from ipaddress import IPv4Address, IPv4Network

import orjson
import pytest

from pybernetes.operations.backup.addresses import Moves

NETWORKS = [IPv4Network(f"{each}.0.0/16") for each in ("10.96", "10.97", "10.244", "127.99")]
SEPARATED = (
    "{}",
    "a={},b",
    "http://{}",
    "[{}]",
    "a\n{}\nb",
    "a\t{}",
    "${{A:-{}}}",
    "tcp:{}",
    "At {}.",
    '{{"a":"\\u003e{}"}}',
    "::ffff:{}",
    "1.2.3.4,{} 5.6.7.8",
    "- 8.8.8.8\n- {}\n- 1.1.1.1",
)
CASES = 300


class Copy:
    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.pairs = dict(zip(*(self.rng.sample(NETWORKS, 2) for _ in range(2)), strict=True))
        self.pairs = {old: new for old, new in self.pairs.items() if old != new}
        self._moves = Moves({str(old): str(new) for old, new in self.pairs.items()})

    def address(self):
        return self.rng.choice(NETWORKS)[self.rng.randrange(1, 65535)]

    def network(self):
        return IPv4Network((self.address(), self.rng.randrange(33)), strict=False)

    def moved(self, address):
        offsets = (int(b[0]) - int(a[0]) for a, b in self.pairs.items() if address in a)
        return address + next(offsets, 0)

    def rewrite(self, value):
        named = []
        return orjson.loads(self._moves.apply(orjson.dumps(value), named.append)), named

    def in_context(self, text):
        before, after = self.rng.choice(SEPARATED).format("\0").split("\0")
        result, named = self.rewrite(before + text + after)
        assert result.startswith(before)
        assert result.endswith(after)
        return result[len(before) : len(result) - len(after)], named


@pytest.fixture(params=range(8))
def copy(request):
    return Copy(request.param)


@pytest.mark.sampled
def test_an_address_moves_wherever_it_stands(copy):
    for _ in range(CASES):
        address = copy.address()
        rest = copy.rng.choice(("", ":80", ":80/12", "/path", ".nip.io"))
        assert copy.in_context(f"{address}{rest}") == (f"{copy.moved(address)}{rest}", [])
        assert copy.rewrite(f"http://{address}/8") == (f"http://{copy.moved(address)}/8", [])


@pytest.mark.sampled
def test_a_cidr_stays_valid_and_keeps_its_addresses_or_is_named(copy):
    for _ in range(CASES):
        old = copy.network()
        text, named = copy.in_context(str(old))
        new = IPv4Network(text)  # without host bits
        assert new.prefixlen == old.prefixlen
        members = (old[0], old[-1], *(each[1] for each in copy.pairs if each[1] in old))
        is_right = all(copy.moved(each) in new for each in members)
        assert named == ([] if is_right else [str(old)])
        assert is_right or new == old


@pytest.mark.sampled
def test_a_range_moves_whole_or_is_named(copy):
    for _ in range(CASES):
        ends = sorted((copy.address(), copy.address()))
        dash = copy.rng.choice(("-", " - ", ".."))
        moved = [*map(copy.moved, ends)]
        text, named = copy.in_context(old := dash.join(map(str, ends)))
        if int(ends[0]) >> 16 == int(ends[1]) >> 16 or moved == ends:
            assert ([*map(IPv4Address, text.split(dash))], named) == (moved, [])
        else:
            assert (text, named) == (old, [old])


@pytest.mark.sampled
def test_the_exceptions_of_an_ip_block_stay_inside_it(copy):
    for _ in range(CASES):
        inner = copy.network()
        outer = inner.supernet(copy.rng.randint(0, inner.prefixlen))
        block = copy.rewrite({"ipBlock": {"cidr": str(outer), "except": [str(inner)]}})[0][
            "ipBlock"
        ]
        assert IPv4Network(block["except"][0]).subnet_of(IPv4Network(block["cidr"]))


@pytest.mark.sampled
@pytest.mark.parametrize(
    "form",
    [
        "v{}.3.4",
        "a.{}.3.4",
        "{}.3.4.5",
        "{}.3.4a",
        "{}.300.4",
        "{}.03.4",
        "{}.*",
        "{}.3.*",
        "{}.0.0 255.240.0.0",
        "{}.0.0/255.240.0.0",
        "{}.0.0%2F12",
        "{}.255.255",
        "{}.3.4/8",
    ],
)
def test_what_only_resembles_an_address_is_left_alone_and_named(copy, form):
    for old in copy.pairs:
        text = form.format(str(old).removesuffix(".0.0/16"))
        result, named = copy.rewrite(text)
        assert (result, len(named)) == (text, 1)
        image = {"image": f"shop:{old[9]}"}
        assert copy.rewrite(image) == (image, [str(old[9])])

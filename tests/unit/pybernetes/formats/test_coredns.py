"""The ConfigMaps of CoreDNS: what is read, ignored with a warning, or refused."""

import re
from contextlib import suppress

import pytest
from hypothesis import given, strategies

from pybernetes.formats.coredns import CHARACTERS_MAX, PLUGINS_MAX, WARNINGS_MAX, parse

VALID = "hosts {\n  192.0.2.1 A.test b.test.  # two names\n  fallthrough\n}\n"
HOSTS = {"a.test.": ["192.0.2.1"], "b.test.": ["192.0.2.1"]}


@pytest.mark.parametrize(
    "text",
    [
        f"test:53 {{\n{VALID}}}".replace("\n", "\r"),
        f"\ufeffdns://test.\n{{\n{VALID}}}".replace("\n", "\r\n"),
        f'other,\n\t"test" {{\n{VALID}errors\nimport custom/*.override\n}}\nimport c/*.server',
    ],
)
def test_a_server_block_can_be_written_in_several_ways(text: str) -> None:
    blocks, warnings = parse({"a.server": text, "b.override": "# empty"})
    assert (dict(blocks)["test."].hosts, warnings) == (HOSTS, [])


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ('template IN A {\n answer "{{ .Name }} # 60 IN A 192.0.2.1"\n}', "'template' is ignored"),
        ("import other", "'import' is ignored"),
        ("rewrite type ANY HINFO", "only `rewrite [stop|continue] name"),
        ("rewrite name fuzzy a b", "'fuzzy' is not exact"),
        ("rewrite name *.test b", "'*.test' is not a domain name"),
        (r"rewrite name regex \pL b", "Unicode classes are not supported"),
        ("rewrite name regex (a) {2}.b", "refers to a group"),
        ("hosts { 192.0.2.300 c.test }", "does not appear to be an IPv4 or IPv6 address"),
        ("hosts { 192.0.2.3 }", "expected `ADDRESS NAME...`"),
        ("hosts { ttl 60 }", "'ttl' is ignored: this option of hosts"),
        ("hosts /etc/file test", "'/etc/file test' is ignored"),
        ("forward . tls://192.0.2.1", "'tls://192.0.2.1' is not an IP address"),
        ("forward .", "expected a domain and 1 to 3 servers"),
        ("forward . 192.0.2.1 { force_tcp }", "'force_tcp' is ignored: this option of forward"),
        ("kubernetes cluster.local other.local in-addr.arpa", "the cluster has one domain"),
    ],
)
def test_an_unsupported_line_is_named_and_the_others_apply(text: str, warning: str) -> None:
    [(_, block)], [message] = parse({"a.override": VALID + text})
    assert message.startswith("data[a.override]: line 5: ")
    assert warning in message
    assert (block.hosts, block.rewrites) == (HOSTS, [])


@pytest.mark.parametrize(
    ("key", "text", "warning"),
    [
        ("NodeHosts", "192.0.2.1 a", "not Corefile, *.override or *.server"),
        ("a.server", "rewrite name a b", "a plugin alone goes in *.override"),
        ("a.server", "test:8053 { log }", "only plain DNS on port 53"),
        ("a.server", "10.0.0.0/8 { log }", "'10.0.0.0/8' is not a domain name"),
    ],
)
def test_an_unsupported_key_or_zone_is_named(key: str, text: str, warning: str) -> None:
    blocks, [message] = parse({key: text})
    assert (blocks, warning in message) == ([], True)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("log\nhosts {", "data[a.override]: line 2: the { is not closed"),
        ("log\n}", "line 2: unexpected }"),
        ("{", "line 1: unexpected {"),
        ("a { " * 5000, "line 1: unexpected {"),
        ('log "a\n"', "line 1: the quote is not closed"),
        ("rewrite name regex (a b", "line 1: error parsing regexp: missing closing )"),
        ("rewrite name regex " + "[a-z]{1000}" * 9 + " b", "line 1: the regular expression is too"),
        ("#" * (CHARACTERS_MAX + 1), f"at most {CHARACTERS_MAX} characters"),
        ("rewrite name a b\n" * (PLUGINS_MAX + 1), f"at most {PLUGINS_MAX} plugins"),
    ],
    ids=range(9),
)
def test_bad_syntax_and_excessive_size_are_refused(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=re.escape(message)):
        parse({"a.override": text})


def test_a_rewrite_applies_without_its_answer_value() -> None:
    [(_, block)], [warning] = parse({"a.override": "rewrite name exact a b answer value b a"})
    assert block.rewrites[0].apply("a.") == "b."
    assert "'answer value' is ignored" in warning


def test_the_number_of_warnings_is_limited() -> None:
    warnings = parse({"a.override": "log\n" * (WARNINGS_MAX + 7)}).warnings
    assert warnings[WARNINGS_MAX:] == ["data: 7 more lines are ignored"]


WORDS = 'rewrite name regex hosts forward import kubernetes stop . , { } " "" \\ # ( {1} ::1 é'


@pytest.mark.core
@given(strategies.lists(strategies.sampled_from([*WORDS.split(), "\n", "\0"])))
def test_any_text_is_parsed_or_refused(words: list[str]) -> None:
    for key in ("a.override", "a.server"):
        with suppress(ValueError):
            assert len(parse({key: " ".join(words)}).warnings) <= WARNINGS_MAX + 1

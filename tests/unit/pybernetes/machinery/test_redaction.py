import base64
import json
import random
import string
from urllib.parse import quote

import pytest

from pybernetes.machinery import well_known
from pybernetes.machinery.redaction import HIDDEN, Redactor, hide_values


def encoded(text):
    return base64.b64encode(text.encode()).decode()


def redactor_of(*values):
    return Redactor([{"data": {str(key): encoded(value) for key, value in enumerate(values)}}])


@pytest.mark.parametrize("seed", range(20))
def test_no_printed_form_of_a_value_is_left_and_the_rest_of_the_text_stays(seed):
    rng = random.Random(seed)
    alphabet = string.ascii_letters + string.digits + '"\\/+&é'
    values = ["".join(rng.choices(alphabet, k=rng.randrange(8, 80))) for _ in range(5)]
    redactor = redactor_of(*values)
    for value in values:
        forms = (value, encoded(value), json.dumps(value)[1:-1], quote(value, safe=""), value[:20])
        for form in forms:
            assert redactor.redact(f"< {form} | {form} >") == f"< {HIDDEN} | {HIDDEN} >"


@pytest.mark.parametrize(
    ("value", "text", "expected"),
    [
        ("hunter2\n", "mysql -phunter2", f"mysql -p{HIDDEN}"),
        ("postgres", "postgres:postgres@postgres-0", f"{HIDDEN}:{HIDDEN}@postgres-0"),
        ("admin", "administrator 'a\\nadmin'", f"administrator 'a\\n{HIDDEN}'"),
        ("first line\nsecond line", "> second line", f"> {HIDDEN}"),
        ('{"auths":{"a":{"password":"made-up-1"}}}', "with made-up-1.", f"with {HIDDEN}."),
        ("USER=a\nTOKEN=made-up-1\n", "Bearer made-up-1", f"Bearer {HIDDEN}"),
        ("true", "ready: true", "ready: true"),
        ("1", "1 pod", "1 pod"),
    ],
)
def test_words_lines_and_settings(value, text, expected):
    assert redactor_of(value).redact(text) == expected


def test_overlapping_values_leave_no_part():
    assert redactor_of("abc-123-def", "123-def-456").redact("abc-123-def-456") == HIDDEN


def test_an_invalid_manifest_is_no_error():
    redactor = Redactor([{"data": {"a": "not base64!", "b": 1}, "stringData": ["c"]}])
    assert redactor.redact("it is not base64!") == f"it is {HIDDEN}"


def test_a_secret_keeps_its_keys_but_no_value():
    annotations = {well_known.LAST_APPLIED: "old", "note": "is made-up-1", "team": "shop"}
    secret = {
        "metadata": {"annotations": annotations},
        "data": {"a": encoded("1")},
        "stringData": {"b": "made-up-1"},
    }
    safe = {well_known.LAST_APPLIED: HIDDEN, "note": f"is {HIDDEN}", "team": "shop"}
    assert hide_values(secret) == {
        "metadata": {"annotations": safe},
        "data": {"a": HIDDEN},
        "stringData": {"b": HIDDEN},
    }

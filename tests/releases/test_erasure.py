"""Whatever 0.7 or 0.9.1 erases is erased today, reported, or a listed exception."""

from __future__ import annotations

import json
import os
import re
from decimal import Decimal
from random import Random
from uuid import UUID

import pytest

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.models import AuditEntry
from django_pgjobs.operations.access.audit import record
from django_pgjobs.testing import run_jobs
from tests.app.jobs import echo
from tests.releases.catalog import Release
from tests.releases.sites import Site

pytestmark = [pytest.mark.exhaustive]

V0_7 = Release("f15eafeb01ff56b094cd6bfb61cb27aff94e1595", format=9)
V0_9_1 = Release("22b2062c089ae299db2c5a767d0d46f315b71ea8", format=11)

BEFORE = ["+1", "00", "7", "0.", "v2.", "jo", "mary-", "mary.", "to_", "id:", "a/", "a\n", "%20"]
AFTER = ["0", ".0", ".50", ".1.pdf", ".csv", ".gz", ".au", "son", "-Smith", "-7", "_a", ".", " a"]
SHAPES = [
    str,
    str.upper,
    lambda value: [None, (value,)],
    lambda value: {value: 1},
    lambda value: json.dumps({"to": value}),
    lambda value: repr({"to": value}),
]


def is_short_number_in_another(text, value):
    if not re.fullmatch(r"\d{4,5}", text):
        return False
    numbers = re.findall(r"\d+(?:\.\d+)?", value.removeprefix("%20"))
    return text in value and Decimal(text) not in map(Decimal, numbers)


#: What 0.7 erased wrongly. Nothing that 0.9.1 erases is an exception.
EXCEPTIONS = {V0_7: [is_short_number_in_another], V0_9_1: []}


def generate_texts(random):
    return [
        random.choice(["ann", "zoë", "jd81", "o'neil"]) + "@example.com",
        random.choice(["Ann Lee", "Zoë Li", "Li, Wei", "12 Elm Street"]),
        random.choice(["annlee84", "84annlee", "C-77310", "kowalski"]),
        random.choice(["+49 30 901820", "202-555-0143", "192.0.2.17"]),
        str(random.randrange(10**3, 10**5)),
        str(random.randrange(10**7, 10**11)),
        str(UUID(int=random.getrandbits(128))),
    ]


def generate_values(random, text):
    values = {text}
    values.update(before + text for before in BEFORE)
    values.update(text + after for after in AFTER)
    values.update(random.choice(BEFORE) + text + random.choice(AFTER) for _ in range(10))
    return sorted(values)


def store(random, value):
    """Put a value somewhere, and return the name that an erasure has for that place."""
    shaped = random.choice(SHAPES)(value)
    later = echo.using(delay=3600)
    match random.choice(["audit log", "key", "meta", "result", "argument"]):
        case "audit log":
            record(None, "pause queue", details={"note": shaped})
            return f"admin_audit_log {AuditEntry.objects.latest('pk').pk}"
        case "key":
            job = later.using(unique_key=value).enqueue()
        case "meta":
            job = later.using(meta={"note": shaped}).enqueue()
        case "result":
            job = echo.enqueue(shaped)
        case _:
            job = later.enqueue(shaped)
    return f"job {job.id}"


@pytest.mark.parametrize("seed", range(int(os.environ.get("ERASURE_SEEDS", "1"))))
def test_nothing_that_a_release_erases_is_left_in_silence(db, connection, settings, code_of, seed):
    random = Random(seed)
    encryption = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": bool(seed % 2)}
    settings.PGJOBS = encryption
    site = Site(connection, settings=f"PGJOBS |= {encryption!r}")
    texts = generate_texts(random)
    values = {}
    for text in texts:
        for value in generate_values(random, text):
            values[store(random, value)] = value
    run_jobs()

    today = json.loads(site.python("erase.py", *texts))

    erased_earlier = {text: set() for text in texts}
    for release, exceptions in EXCEPTIONS.items():
        earlier = json.loads(site.python("erase.py", *texts, code=code_of(release)))
        for text in texts:
            erased = set(earlier[text]["erased"])
            erased_earlier[text] |= erased
            assert erased
            for name in erased.difference(today[text]["erased"], today[text]["reported"]):
                is_excepted = any(applies(text, values[name]) for applies in exceptions)
                assert is_excepted, f"{release} finds {text!r} in {name}: {values[name]!r}"
    for text in texts:
        assert set(today[text]["erased"]) <= erased_earlier[text]

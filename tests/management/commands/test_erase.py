"""pgjobs_erase finds a value in any ordinary spelling, and erases nobody else on a guess."""

from __future__ import annotations

import io
import re
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from uuid import UUID

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs import enqueue_batch
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.models import ActiveJob, JobBatch
from django_pgjobs.operations import Person, erase
from tests.app.jobs import collect
from tests.management.calls import answer

pytestmark = pytest.mark.usefixtures("tables")

ID = UUID("a1b2c3d4-0000-4000-8000-00000000abcd")
IDS = [str(ID), str(ID).upper(), ID.hex, ID.hex.upper()]
PASTED = [*IDS, f"{{{ID}}}", ID.urn, f" {ID}\n", repr(ID)]

#: Stored values, the spellings that find all of them, and a similar value that none finds.
CASES = [
    ([ID, *IDS], [ID, *PASTED], UUID(int=ID.int + 1)),
    ([42, "42", 42.0, Decimal("42.00")], [42, "42", " 42 "], 421),
    ([Decimal("12.50"), 12.5], ["12.5", "12.500", Decimal("12.5")], 125),
    (["0815"], ["0815"], 815),
    ([True], ["True", "true", True], 1),
    (["Jane@Example.com"], ["jane@example.com"], "jane@example.co"),
    (["Token"], ["Token"], "token"),
    ([date(2027, 2, 28)], ["2027-02-28", "28.2.2027"], date(2027, 2, 27)),
    (
        [datetime(2027, 2, 28, 3, tzinfo=UTC)],
        ["2027-02-28T03:00:00Z", "2027-02-28 04:00+01:00"],
        datetime(2027, 2, 28, 4, tzinfo=UTC),
    ),
    ([time(3, 30)], ["3:30"], time(15, 30)),
    ([timedelta(minutes=90)], ["1h30m"], 90),
]


def count(*options, **keywords):
    return answer("pgjobs_erase", *options, dry_run=True, **keywords)["matching"]


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_encrypted", [False, True])
def test_an_argument_is_found_in_any_ordinary_spelling(settings, is_encrypted):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": is_encrypted}
    for number, (stored, spellings, other) in enumerate(CASES):
        name = f"value{number}"
        for value in [*stored, other]:
            collect.enqueue(**{name: value})

        for spelling in spellings:
            assert count(argument={name: spelling}) == len(stored), spelling
        assert erase(Person(arguments={name: spellings[-1]})).jobs == len(stored)

    assert ActiveJob.objects.count() == len(CASES)


def test_a_uuid_in_a_tag_or_a_text_is_found_in_any_spelling():
    for spelling in IDS:
        collect.using(tags=[f"user:{spelling}"]).enqueue()

    for spelling in IDS:
        assert count(f"--tag=user:{spelling}") == count(f"--text={spelling}") == len(IDS)
    assert count(text=ID) == len(IDS)


def test_repeated_options_count_in_full(monkeypatch):
    for number in range(1, 5):
        collect.using(tags=[f"user:{number}"]).enqueue(user=number, to=f"u{number}@example.com")
    monkeypatch.setattr("sys.stdin", io.StringIO("u1@example.com\nu2@example.com\n"))

    assert count("--text=-") == count("--tag=user:1,user:2") == 2
    assert count("--tag=user:1", "--tag=user:2", "--argument=user=2") == 2
    assert answer("pgjobs_erase", "--argument=user=1", "--argument=user=2")["jobs"] == 2


def test_a_value_with_a_comma_is_not_split_on_a_guess():
    collect.using(tags=["a"]).enqueue(user=1, name="Smith")
    collect.using(tags=["a,b"]).enqueue(name="Smith, Anna")

    assert count("--tag=a,b") == count("--argument=name=Smith, Anna") == 1
    assert count("--argument=name=Smith, Bob") == 0
    for value in ("user=1,317", "user=317,user=1"):
        with pytest.raises(CommandError, match="repeat --argument"):
            answer("pgjobs_erase", "--argument", value)
    assert ActiveJob.objects.count() == 2


@pytest.mark.parametrize("mode", [[], ["--dry-run"]])
@pytest.mark.parametrize(
    ("option", "named"),
    [
        ("--argument=Employee=13", "'employee'"),
        ("--tag=User:13", "'user:13'"),
        ("--tag=x", "case"),
        ("--argument=to=x", "Celery"),
    ],
)
def test_an_erasure_that_finds_nothing_names_the_likely_cause(declare, option, named, mode):
    @declare(name="slip")
    def slip(employee):
        pass

    slip.using(tags=["user:13"]).enqueue(13)
    warnings = io.StringIO()

    answer("pgjobs_erase", option, *mode, stderr=warnings)

    assert named in warnings.getvalue()
    assert ActiveJob.objects.exists()


def test_a_dry_run_refuses_a_reason_that_the_erasure_would():
    assert count("--tag=user:13", reason="Request 12") == 0
    with pytest.raises(CommandError, match="reason"):
        count("--tag=user:13", reason="x" * 10_001)


@pytest.mark.parametrize("dry_run", [True, False])
@pytest.mark.parametrize(("text", "is_found"), [("Zelda Quist", True), ("Yara Quist", False)])
def test_a_match_outside_of_jobs_is_reported(dry_run, text, is_found):
    enqueue_batch([collect.prepare(value=1)], name="Bonus Zelda Quist")
    output = io.StringIO()

    call_command("pgjobs_erase", text=[text], dry_run=dry_run, stdout=output, stderr=output)

    assert bool(re.search(r"(?i)other records.*: 1\b", output.getvalue())) == is_found
    assert ("Nothing matched" in output.getvalue()) != is_found
    assert (JobBatch.objects.get().name == "") == (is_found and not dry_run)

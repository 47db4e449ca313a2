"""An erasure finds a name however its apostrophes, hyphens and spaces were typed."""

from __future__ import annotations

import json
from urllib.parse import quote, quote_plus

import pytest
from django.utils.html import escape

from django_pgjobs import JobContext
from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import Person, erase
from django_pgjobs.operations.access.audit import record
from django_pgjobs.operations.actions import erasure
from django_pgjobs.testing import run_jobs
from tests.app.jobs import echo

pytestmark = pytest.mark.django_db

PLAIN = "Zoë O'Neil-Li"
TYPED = "Zoë\xa0O\u2019Neil\u2013Li"


@pytest.mark.parametrize("given", [PLAIN, TYPED], ids=["plain", "typed"])
def test_a_text_matches_with_any_marks_in_jobs_and_records(given):
    names = [PLAIN, TYPED, "ZOË  O\u02bcNeil\u2011Li", escape(PLAIN)]
    names += [json.dumps(TYPED), repr(TYPED), repr(f'"{PLAIN}"')]
    for name in names:
        echo.enqueue(f"Dear {name},")
        record(None, "pause queue", "email", reason=f"For {name}.")

    done = erase(Person(text=given))

    assert (done.jobs, done.entries, done.uncertain) == (len(names), len(names), [])


def test_a_text_matches_with_any_marks_in_output(declare):
    @declare
    def greet(context: JobContext) -> None:
        context.write("Dear Ann\xa0O\u2019Neil,")

    greet.enqueue()
    run_jobs()

    assert erase(Person(text="Ann O'Neil")).jobs == 1


@pytest.mark.parametrize(
    ("given", "stored", "is_doubtful"),
    [
        ("Ann O'Neil", "Ann O\u2019Neill", True),
        ("Ann\xa0O'Neil", "Joann O\u2019Neil", True),
        ("Ann Lee", "Mary-Ann\xa0Lee", True),
        ("Ann Lee", "Mary Ann\nLee Smith", True),
        ("Mary-Ann Lee", "Mary Ann Lee", True),
        ("Li Na", "Carolina", False),
        ("Bob Stone", "Ask Bob. Stone is dear.", False),
        ("Bob Stone", "Bob, Stone Street", False),
        ("Bob Stone", "Stone Bob", False),
        ("10-42", "10 42", False),
    ],
)
def test_a_name_that_may_be_someone_elses_stays(given, stored, is_doubtful):
    job = echo.enqueue(stored)

    done = erase(Person(text=given))

    assert (done.jobs, done.uncertain) == (0, [f"job {job.id}"] * is_doubtful)


@pytest.mark.parametrize("first", ["Ann", "Zoë"])
def test_a_name_in_a_url_or_a_file_name_is_listed(first):
    name = f"{first} O'Neil"
    stored = [f"q={quote_plus(name)}", quote(f"/{name}.pdf", safe=""), f"cv_{first}_O'Neil.pdf"]
    stored += [quote(f"{first} O\u2019Neil"), f"{first} ONeil", f"{first}.ONeil", f"{first}ONeil"]
    jobs = [echo.enqueue(text) for text in stored]
    echo.enqueue(f"{first}_ONeill.pdf")
    record(None, "pause queue", "email", reason=stored[0])

    done = erase(Person(text=name))

    assert (done.jobs, done.uncertain) == (0, [f"job {job.id}" for job in jobs])
    assert len(done.uncertain_records) == 1


def test_an_argument_matches_with_any_marks(declare):
    @declare
    def greet(name): ...

    greet.enqueue(TYPED)
    other = greet.enqueue("Zoë O'Neil Li")

    assert erase(Person(arguments={"name": PLAIN})).jobs == 1
    assert ActiveJob.objects.get().pk == other.id


@pytest.mark.parametrize(
    ("given", "stored", "is_doubtful"),
    [
        ("2025550143", "(202) 555\u20130143", True),
        ("202-555-0143", 2025550143, True),
        ("+1 202 555 0143", "202.555.0143", True),
        ("030 1234567", "+49 (30) 123 45 67", True),
        ("Ann ONeil", "Ann O&#x27;Neil", True),
        ("Zoë VanDyke", "Zoë Van Dyke", True),
        ("2025550143", "202-555-01439", False),
        ("2025550143", "202, 555, 0143", False),
        ("104217", "1042.17", False),
        ("Ann ONeil", "Ann O'Neill", False),
        ("annlee@example.com", "ann.lee@example.com", False),
    ],
)
def test_other_separators_are_doubtful_in_texts_and_arguments(declare, given, stored, is_doubtful):
    @declare
    def call(context: JobContext, contact=None, customer=None):
        if not (contact or customer):
            context.write(str(stored))

    jobs = [call.enqueue(stored), call.enqueue(customer={"contact": stored}), call.enqueue()]
    run_jobs()
    record(None, "pause queue", "email", reason=f"For {stored}.")

    by_argument = erase(Person(arguments={"contact": given}))
    by_text = erase(Person(text=given))

    listed = [f"job {job.id}" for job in jobs if is_doubtful]
    assert (by_argument.jobs, by_argument.uncertain) == (0, listed[:2])
    assert (by_text.jobs, by_text.uncertain) == (0, listed)
    assert len(by_text.uncertain_records) == is_doubtful


@pytest.mark.parametrize("others", [0, 25], ids=["alone", "among many"])
def test_every_kind_of_separator_makes_a_number_doubtful(others):
    separators = [*".'- \t\r\n+_/()`\xa0\u2019\uff0d", r"\u2013", r"\\XA0", r"\'", r"\n", " - "]
    separators += ["&#x27;", "&#039;", "&ndash;", "&nbsp;", "%20", "%252F", "%C2%A0", "%e2%80%99"]
    jobs = [echo.enqueue(separator.join("2025550143")) for separator in separators]
    for other in (",", "&amp;", "%41", r"\x"):
        echo.enqueue(other.join("2025550143"))
    persons = [Person(text=str(3035550 + number)) for number in range(others)]

    done = erasure.erase(None, Person(text="2025550143"), *persons)

    assert (done.jobs, done.uncertain) == (0, [f"job {job.id}" for job in jobs])

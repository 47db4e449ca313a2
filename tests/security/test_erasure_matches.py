"""An erasure finds all of one person's jobs, changes no one else's, and says what it left."""

from __future__ import annotations

import csv
import io
import json
import logging
import os
import re
from contextlib import suppress
from datetime import timedelta
from random import Random
from urllib.parse import quote

import pytest
from django.core.management import CommandError, call_command

from django_pgjobs import JobContext, get_job
from django_pgjobs.celery.running.definitions import register
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import ResultNotStored
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob
from django_pgjobs.models.internal import JobDependency
from django_pgjobs.operations import Person, erase, purge
from django_pgjobs.operations.access.audit import record
from django_pgjobs.operations.actions.schedules import put_schedule
from django_pgjobs.schema.job_data import ATTEMPT, ERASED_RESULT, PART, locations_by_kind
from django_pgjobs.testing import advance, run_jobs
from tests.app import tasks
from tests.app.jobs import collect, echo
from tests.celery.transport import tasks as celery_tasks
from tests.management.calls import answer

pytestmark = pytest.mark.usefixtures("db")

ANN = "ann@example.com"
PEOPLE = [
    *(start + ANN for start in ("", "jo", "n", "mary.", "o'", "x+", "x-", "x_", "zoë", "2")),
    *(ANN + end for end in (".au", "pany", "-mail.org")),
]
FORMS = [
    *(form.format for form in ("{}", "<{}>", "To {}.", "a\n{}\nb", "'{}'", '"{}"', "“{}”")),
    *(form.format for form in ("/u/{}?a", "mailto:{}", "b'{}'", "...{}-7", "\x1b[1m{}", "致{}的")),
    str.upper,
    lambda address: "/?next=" + quote(f"/?to={address}&a"),
    lambda address: json.dumps({address: f"\t{address}"}),
]
WAYS = ["result", "log", "output", "cursor", "step", "error"]
ENCRYPTED = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": True}


@pytest.fixture
def celery(declare, settings):
    settings.PGJOBS = {"CELERY_APP": f"{celery_tasks.__name__}.app"}
    register(celery_tasks.app, registry, list(celery_tasks.app.tasks))
    return celery_tasks.app


def rows_by_job(connection):
    tables = {"jobs_active": "id", "jobs_completed": "id"}
    tables |= {place.table: "job_id" for place in locations_by_kind(ATTEMPT, PART)}
    rows = {}
    for table, key in tables.items():
        for job_id, row in connection.execute(f"SELECT {key}, one::text FROM {table} AS one"):
            rows.setdefault(job_id, set()).add(row)
    return rows


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(int(os.environ.get("ERASURE_SEEDS", "2"))))
def test_erasing_one_person_changes_no_one_elses_jobs(declare, celery, settings, connection, seed):
    random, texts, owners = Random(seed), [], {}
    settings.PGJOBS = settings.PGJOBS | (ENCRYPTED if seed % 2 else {})

    @declare(keep_logs="all", max_attempts=1)
    def leak(context: JobContext, number, way):
        text = texts[number]
        if way == "result":
            return text
        {
            "log": logging.getLogger("shop").warning,
            "output": context.write,
            "cursor": context.save_cursor,
            "step": lambda text: context.step("read", lambda: text),
            "error": str,
        }[way](text)
        raise ValueError(text if way == "error" else "")

    later = echo.using(delay=3600)
    ways = [
        later.enqueue,
        lambda text: later.enqueue({text: 1}),
        lambda text: later.using(group=text).enqueue(),
        lambda text: later.using(meta={"to": text}).enqueue(),
        lambda text: celery_tasks.add.delay(text, ""),
        *(lambda text, way=way: leak.enqueue(texts.index(text), way) for way in WAYS),
    ]
    people = [ANN, *random.sample(PEOPLE[1:], 3)]
    for person in people:
        for way in ways:
            texts.append(random.choice(FORMS)(person))
            way(texts[-1])
            owners[ActiveJob.objects.latest("pk").pk] = person
    run_jobs(raise_errors=False)

    for person in people:
        before = rows_by_job(connection)
        erase(Person(text=person))
        after = rows_by_job(connection)

        theirs = {job_id for job_id in owners if owners[job_id] == person}
        assert {job_id for job_id in owners if before[job_id] != after[job_id]} == theirs


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(int(os.environ.get("ERASURE_SEEDS", "2"))))
def test_a_list_erases_all_jobs_of_its_people_and_no_others(celery, settings, monkeypatch, seed):
    random, owners = Random(seed), {}
    settings.PGJOBS = settings.PGJOBS | (ENCRYPTED if seed % 2 else {})
    local, number = random.choice(["ann", "jd81", "zoë"]), random.randrange(100_000, 999_999)
    name, other = random.sample(["Ann Doe", "Nora O'Neil", "Zoë Li", "Tom Null", "Li, Wei"], 2)
    names = random.sample([name, f"Mary-{name}", f"{name}son", other], 4)
    addresses = [f"{start}{local}@example.com" for start in ("", "jo", "mary.")]
    addresses.append(f"{local}@example.com.au")
    numbers = [number, number * 10, number + 1_000_000, number * 100 + 7]
    people = list(zip(names, addresses, random.sample(numbers, 4), strict=True))
    shapes = [
        lambda value: value,
        lambda value: [None, True, value],
        lambda value: {"email": None, "order": {"lines": (1, value)}},
        lambda value: {value: False},
        lambda value: json.dumps({"name": None, "to": value}),
        lambda value: f"Sent to\n{value}.",
        lambda value: f"exports/{value}.csv",
    ]
    later = echo.using(delay=3600)
    ways = [
        later.enqueue,
        echo.enqueue,
        lambda value: later.using(meta={"note": value}).enqueue(),
        lambda value: celery_tasks.keep.apply_async([value], countdown=3600),
    ]
    for person in people:
        for value in person * 3:
            random.choice(ways)(random.choice(shapes)(value))
            owners[ActiveJob.objects.latest("pk").pk] = person
        owners[later.enqueue(person[1]).id] = person
        owners[later.using(unique_key=f"welcome:{person[1]}").enqueue().id] = person
    run_jobs()
    listed = random.sample(people, 2)
    cells = [str(value) for person in listed for value in person]
    cells += random.sample(["NULL", "null", "N/A", "None", "-", "", "Email", "Name"], 4)
    random.shuffle(cells)
    stream = io.StringIO()
    quoting = random.choice([csv.QUOTE_ALL, csv.QUOTE_MINIMAL])
    csv.writer(stream, quoting=quoting).writerows([cell] for cell in ["Customer", *cells])
    monkeypatch.setattr("sys.stdin", io.StringIO(stream.getvalue()))

    # Beside addresses, a name or a short id has to be confirmed if it selects further jobs.
    confirmed = [
        f"--confirm-line={line}"
        for line, cell in enumerate(cells, start=2)
        if any(cell in (name, str(number)) for name, _, number in listed)
    ]
    # Other people's addresses may be doubtful.
    with suppress(CommandError):
        answer("pgjobs_erase", "--text=-", *confirmed)

    erased = CompletedJob.objects.filter(payload={"$erased": True})
    theirs = {job_id for job_id in owners if owners[job_id] in listed}
    assert set(erased.values_list("pk", flat=True)) == theirs


def test_the_database_finds_an_address_at_the_same_boundaries():
    for number, person in enumerate(PEOPLE):
        for form in FORMS:
            record(None, "pause queue", str(number), details={"note": form(person)})

    for number in (2, 0):
        assert erase(Person(text=PEOPLE[number])).entries == len(FORMS)
        assert not AuditEntry.objects.filter(subject=str(number), details__has_key="note")


def test_a_longer_address_is_reported_and_a_part_of_one_still_matches():
    job = echo.enqueue(f"welcome-{ANN}")
    echo.enqueue([f"welcome-{ANN}", ANN])

    assert erase(Person(text=ANN)).uncertain == [f"job {job.id}"]
    assert erase(Person(text="@example.com")).jobs == 1


def test_a_longer_name_is_left_and_reported_even_by_a_dry_run(capsys):
    for value in ("Dear Ann Lee,", "invoice_Ann Lee.pdf", "To\nann lee", "?q=%22Ann Lee"):
        echo.enqueue(value)
        record(None, "pause queue", details={"note": value})
    others = []
    for value in ("Joann Lee", "Mary-Ann Lee", "Ann Leeson"):
        others.append(echo.enqueue(value).id)
        record(None, "pause queue", details={"note": value})

    call_command("pgjobs_erase", text="Ann Lee", dry_run=True)
    done = erase(Person(text="Ann Lee"))

    assert f"job {others[0]}" in capsys.readouterr().err
    assert (done.jobs, done.entries) == (4, 4)
    assert done.uncertain == [f"job {one}" for one in others]


def test_the_key_of_a_doubtful_job_can_be_looked_up():
    job = echo.using(unique_key=f"win-back-{ANN}").enqueue()

    assert erase(Person(text=ANN)).uncertain == [f"job {job.id}"]
    assert answer("pgjobs_show", str(job.id))["idempotency_key"] == f"win-back-{ANN}"


def test_an_address_is_found_in_a_key_and_in_a_file_name():
    echo.using(unique_key=f"welcome:{ANN}").enqueue()
    echo.using(unique_key=f"reminder/{ANN}").enqueue()
    echo.enqueue(f"exports/{ANN}.csv")
    put_schedule(None, echo, name=f"digest:{ANN}", cron="@monthly")
    others = [echo.enqueue(one).id for one in (f"jo{ANN}", f"mary.{ANN}", f"{ANN}.au")]
    others.append(echo.using(unique_key=f"welcome-mary.{ANN}").enqueue().id)

    done = answer("pgjobs_erase", text=ANN)

    assert (done["jobs"], done["schedules"], done["uncertain"]) == (3, 1, [])
    assert sorted(ActiveJob.objects.values_list("pk", flat=True)) == others


def test_a_key_that_may_be_an_address_is_left_and_fails_the_command():
    keyed = echo.using(unique_key=f"mary-{ANN}").enqueue()
    mailed = echo.enqueue(f"mary-{ANN}")

    with pytest.raises(CommandError, match=f"job {keyed.id}"):
        answer("pgjobs_erase", text=ANN)

    assert erase(Person(text=ANN)).uncertain == [f"job {keyed.id}", f"job {mailed.id}"]
    assert ActiveJob.objects.count() == 2


@pytest.mark.parametrize("encryption", [{}, ENCRYPTED])
def test_neither_syntax_nor_part_of_a_number_is_a_match(celery, settings, encryption):
    settings.PGJOBS = settings.PGJOBS | encryption
    others = [None, True, 10420, 21042, 0.1042, "a\noral exam"]
    echo.enqueue(others)
    run_jobs()
    celery_tasks.keep.apply_async([others], argsrepr="")
    record(None, "pause queue", details={"note": others})

    for text in ("null", "true", "1042", "Nora"):
        done = erase(Person(text=text))
        assert done.jobs == done.entries == 0, text
    for value in (1042, "C1042", "?q=id%201042"):
        echo.enqueue(value)
        record(None, "pause queue", details={"note": value})
    done = erase(Person(text="1042"))
    assert done.jobs == done.entries == 3


def test_an_erased_result_does_not_read_as_none(declare):
    @declare()
    def total(context: JobContext):
        for parent in context.parents:
            with pytest.raises(ResultNotStored, match="erased"):
                _ = parent.result
        return len(context.parents)

    members = [echo.enqueue(ANN) for _ in range(2)]
    waiting = total.using(after=members, delay=60).enqueue()
    run_jobs()
    purge([members[1].id])

    erase(Person(text=ANN))

    with pytest.raises(ResultNotStored, match="erased"):
        _ = get_job(members[0].id).result
    advance(timedelta(minutes=2))
    run_jobs()
    assert waiting.result == 2


@pytest.mark.parametrize("encryption", [{}, ENCRYPTED])
def test_the_name_of_an_argument_or_a_field_is_no_match(celery, settings, encryption):
    settings.PGJOBS = settings.PGJOBS | encryption
    collect.using(tags=["a"]).enqueue(email=1, order={"price": (1, 2)})
    tasks.echo.enqueue(email=1)
    celery.send_task("shop.send_email", kwargs={"email": 1})
    celery.send_task("shop.add", kwargs={"email": {"price": 1}}, serializer="pickle")
    echo.enqueue({"annlee": 1})
    record(None, "pause queue", details={"price": 1, "annlee": 1})

    for text in ("Email", "email", "Price", "kwargs", "tuple", "tags", "annlee"):
        done = erase(Person(text=text))
        assert done.jobs == done.entries == (text == "annlee"), text


def test_an_accent_matches_whether_or_not_it_is_composed():
    echo.enqueue("zoë@example.com")

    assert erase(Person(text="zoe\u0308@example.com")).jobs == 1


def test_encrypted_results_without_a_job_are_erased(celery, settings):
    settings.PGJOBS = settings.PGJOBS | ENCRYPTED
    echo.using(after=echo.enqueue(ANN), delay=3600).enqueue()
    celery_tasks.add.delay(ANN, "")
    run_jobs()
    purge([job.pk for job in CompletedJob.objects.all()])
    assert JobDependency.objects.get().result

    assert erase(Person(text=ANN)).jobs == 1
    assert JobDependency.objects.get().result == ERASED_RESULT


class TestLists:
    @pytest.fixture
    def erase_list(self, monkeypatch):
        collect.enqueue(email=ANN)
        collect.enqueue(name="Ann Lee")
        collect.enqueue(email="bob@example.com", by="email", subject="Spring Sale", to="Kunden")

        def erase_list(text, *options):
            monkeypatch.setattr("sys.stdin", io.StringIO(re.sub(r"@(?!\w)", ANN, text)))
            return answer("pgjobs_erase", "--text=-", *options)["jobs"]

        return erase_list

    @pytest.mark.parametrize(
        "text",
        ["Email\n@", '"Email"\n"@"', "Email;\n;\n@;", "@\n\nEMAIL", "Name\nAnn Lee"],
    )
    def test_a_heading_is_skipped(self, erase_list, text):
        assert erase_list(text) == 1

    @pytest.mark.parametrize(
        "text",
        ["Sale\nName\nAnn Lee", "May list\n\nEMAIL\n@", "Name,Note\nAnn Lee,x", "Ann;@"],
    )
    def test_a_doubtful_line_stops_the_erasure(self, erase_list, text):
        with pytest.raises(CommandError, match="Line 1"):
            erase_list(text)

        assert not CompletedJob.objects.exists()

    @pytest.mark.parametrize(
        "row", ["Ann Lee,1042", "1042;Ann Lee", "x\tAnn Lee", "Ann Lee, eve@example.com"]
    )
    def test_a_row_of_which_only_one_cell_matches_stops_the_erasure(self, erase_list, row):
        with pytest.raises(CommandError, match="Line 2 has several values"):
            erase_list(f"Spring Sale\n{row}")

        assert not CompletedJob.objects.exists()

    @pytest.mark.parametrize("name", ["Smith, Ann Lee", '"Smith, Ann Lee"', "Eve,Smith"])
    def test_a_name_with_a_comma_may_match_nothing(self, erase_list, name):
        assert erase_list(f"Spring Sale\n{name}") == 1

    def test_a_line_that_matches_as_a_whole_is_not_split(self, erase_list):
        collect.enqueue(name="Lee,Ann")

        assert erase_list("Lee,Ann") == 1

    @pytest.mark.parametrize("text", ["Spring Sale\n@", "@\nSpring Sale", "Name\nSpring Sale\n@"])
    def test_a_confirmed_name_is_accepted_on_any_line(self, erase_list, text):
        line = text.splitlines().index("Spring Sale") + 1

        assert erase_list(text, f"--confirm-line={line}") == 2

    def test_a_heading_in_other_peoples_tasks_stops_the_erasure(self, celery, erase_list):
        for address in ("eve@example.com", "joe@example.com"):
            celery_tasks.add.apply_async([address, "Dear reader"], compression="gzip", argsrepr="")

        with pytest.raises(CommandError, match=r"Line 1 .* several addresses"):
            erase_list("Reader\n@")

    def test_a_placeholder_is_skipped(self, erase_list):
        collect.enqueue(coupon=None, note="NULL, N/A, none, unknown or ----, \\N, 0000")

        assert erase_list('"email"\n@\nNULL\nN/A\nNone\n(unknown)\n----\n\\N\n0000') == 1

    def test_the_matches_of_each_line_are_shown(self, erase_list, capsys):
        assert erase_list("Ann Lee\n@\nexample.com", "--confirm-line=1", "--confirm-line=3") == 3
        assert [line[-4:] for line in capsys.readouterr().err.splitlines()] == [
            "1: 1",
            "2: 1",
            "3: 2",
        ]


def test_archives_and_other_result_backends_are_named(connection, celery, monkeypatch, capsys):
    assert erase(Person(text=ANN)).unreached == []
    monkeypatch.setitem(celery.conf, "result_backend", "cache+memory://user:secret@/")
    connection.execute("CREATE TABLE job_attempts_20200101_archived ()")
    connection.execute("CREATE TABLE jobs_completed_20200101_archived2 ()")
    try:
        answer("pgjobs_erase", text=ANN)
    finally:
        connection.execute(
            "DROP TABLE job_attempts_20200101_archived, jobs_completed_20200101_archived2"
        )

    warnings = capsys.readouterr().err
    assert "job_attempts_20200101_archived" in warnings
    assert "jobs_completed_20200101_archived2" in warnings
    assert "cache+memory" in warnings
    assert "secret" not in warnings


def test_children_inherit_tags_unless_they_may_be_someone_elses(declare):
    later = echo.using(delay=3600)

    @declare(unique_by=["value"])
    def rebuild(value): ...

    @declare()
    def parent():
        later.enqueue("plain")
        later.using(tags=["mail"]).enqueue("tagged")
        later.using(tags=["customer:2"]).enqueue("other")
        rebuild.using(delay=3600).enqueue("shared")

    parent.using(tags=["customer:1"]).enqueue()
    run_jobs()

    done = erase(Person(tag="customer:1"))

    left = {job.payload["value"]: job.pk for job in ActiveJob.objects.all()}
    assert left.keys() == {"other", "shared"}
    assert done.uncertain == [f"job {left['shared']}"]


def test_tags_pass_through_unique_jobs(declare):
    @declare(unique_by="account")
    def poll(account, run=1):
        poll.using(delay=3600 if run == 2 else None).enqueue(account, run + 1)

    @declare(unique_by="account")
    def sync(account):
        echo.using(delay=3600).enqueue()

    @declare()
    def order():
        sync.enqueue(1)

    poll.using(tags=["customer:1"]).enqueue(1)
    order.using(tags=["customer:1"]).enqueue()
    run_jobs()

    done = erase(Person(tag="customer:1"))

    shared = [CompletedJob.objects.get(job_name=sync.name), ActiveJob.objects.get()]
    assert (done.jobs, done.uncertain) == (4, [f"job {job.pk}" for job in shared])


def test_the_child_of_a_chunk_inherits_only_what_all_its_jobs_have(declare):
    @declare(chunk=2)
    def parent(jobs):
        echo.using(delay=3600).enqueue()

    for customer in ("customer:1", "customer:2"):
        parent.using(tags=[customer, "shop:1"]).enqueue()
    run_jobs()

    assert ActiveJob.objects.get().meta["tags"] == ["shop:1"]


def test_an_operators_reason_matches_in_any_case():
    record(None, "pause queue", "mail", reason="For Ann@Example.com")

    erase(Person(text=ANN))

    assert ANN not in AuditEntry.objects.get(act="pause queue").reason.lower()

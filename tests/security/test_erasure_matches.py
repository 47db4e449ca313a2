"""An erasure finds all of one person's jobs, changes no one else's, and says what it left."""

from __future__ import annotations

import io
import json
import logging
import os
from random import Random
from urllib.parse import quote

import pytest
from django.core.management import CommandError

from django_pgjobs import JobContext
from django_pgjobs.administration.access.audit import record
from django_pgjobs.celery.running.definitions import register
from django_pgjobs.definitions.arguments.encryption import new_key
from django_pgjobs.definitions.registry import registry
from django_pgjobs.job_data import ATTEMPT, PART, places_of
from django_pgjobs.models import ActiveJob, AuditEntry, CompletedJob
from django_pgjobs.models.internal import JobDependency
from django_pgjobs.operations import Person, erase, purge
from django_pgjobs.testing import run_jobs
from tests.app import tasks
from tests.app.jobs import collect, echo
from tests.celery.transport import tasks as celery_tasks
from tests.management.calls import answer

pytestmark = pytest.mark.usefixtures("tables")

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
ENCRYPTED = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": True, "ENCRYPT_RESULTS": True}


@pytest.fixture
def celery(declare, settings):
    settings.PGJOBS = {"CELERY_APP": f"{celery_tasks.__name__}.app"}
    register(celery_tasks.app, registry, list(celery_tasks.app.tasks))
    return celery_tasks.app


def rows_by_job(connection):
    tables = {"jobs_active": "id", "jobs_completed": "id"}
    tables |= {place.table: "job_id" for place in places_of(ATTEMPT, PART)}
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


def test_the_database_finds_an_address_at_the_same_boundaries():
    for number, person in enumerate(PEOPLE):
        for form in FORMS:
            record(None, "pause queue", str(number), details={"note": form(person)})

    for number in (2, 0):
        assert erase(Person(text=PEOPLE[number])).entries == len(FORMS)
        assert not AuditEntry.objects.filter(subject=str(number), details__has_key="note")


def test_a_longer_address_is_reported_and_a_part_of_one_still_matches():
    job = echo.enqueue(f"welcome-{ANN}")

    assert erase(Person(text=ANN)).uncertain == [f"job {job.id}"]
    assert erase(Person(text="@example.com")).jobs == 1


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


def test_sealed_results_without_a_job_are_erased(celery, settings):
    settings.PGJOBS = settings.PGJOBS | ENCRYPTED
    echo.using(after=echo.enqueue(ANN), delay=3600).enqueue()
    celery_tasks.add.delay(ANN, "")
    run_jobs()
    purge([job.pk for job in CompletedJob.objects.all()])
    assert JobDependency.objects.get().result

    assert erase(Person(text=ANN)).jobs == 1
    assert JobDependency.objects.get().result is None


class TestLists:
    @pytest.fixture
    def erase_list(self, monkeypatch):
        collect.enqueue(email=ANN)
        collect.enqueue(name="Ann Lee")
        collect.enqueue(email="bob@example.com", by="email", subject="Spring Sale", to="Kunden")

        def erase_list(text):
            monkeypatch.setattr("sys.stdin", io.StringIO(text.replace("@", ANN)))
            return answer("pgjobs_erase", "--text=-")["jobs"]

        return erase_list

    @pytest.mark.parametrize(
        "text",
        ["Email\n@", '"Email"\n"@"', "Email;\n;\n@;", "May list\n\nEMAIL\n@", "Name\nAnn Lee"],
    )
    def test_a_heading_is_skipped(self, erase_list, text):
        assert erase_list(text) == 1

    @pytest.mark.parametrize(
        "text",
        ["Spring Sale\n@", "Kunden\n@", "Sale\nName\nAnn Lee", "Name,Note\nAnn Lee,x", "Ann;@"],
    )
    def test_a_doubtful_line_stops_the_erasure(self, erase_list, text):
        with pytest.raises(CommandError, match="Line 1"):
            erase_list(text)

        assert not CompletedJob.objects.exists()

    def test_the_matches_of_each_line_are_shown(self, erase_list, capsys):
        assert erase_list("Ann Lee\n@\nexample.com") == 3
        assert [line[-4:] for line in capsys.readouterr().err.splitlines()] == [
            "1: 1",
            "2: 1",
            "3: 2",
        ]


@pytest.mark.parametrize("all_files", [False, True])
def test_the_file_of_another_installation_is_kept_and_named(settings, tmp_path, all_files):
    backend = "django.core.files.storage.FileSystemStorage"
    storage = {"BACKEND": backend, "OPTIONS": {"location": tmp_path}}
    settings.STORAGES = {**settings.STORAGES, "jobs": storage}
    settings.PGJOBS = {"PAYLOAD_STORAGE": "jobs", "MAX_PAYLOAD_BYTES": 1000}
    echo.enqueue(f"{ANN} " * 100)
    (own,) = tmp_path.rglob("*.json")
    foreign = own.rename(own.with_stem("0" * 32))
    payload = json.dumps(ActiveJob.objects.get().payload).replace(own.stem, foreign.stem)
    ActiveJob.objects.update(payload=json.loads(payload))

    if all_files:
        answer("pgjobs_erase", "--all-files", text=ANN)
    else:
        with pytest.raises(CommandError, match=foreign.name):
            answer("pgjobs_erase", text=ANN)

    assert foreign.exists() != all_files
    assert CompletedJob.objects.get().payload == {"$erased": True}


def test_archives_and_other_result_backends_are_named(connection, celery, monkeypatch, capsys):
    assert erase(Person(text=ANN)).unreached == []
    monkeypatch.setitem(celery.conf, "result_backend", "cache+memory://user:secret@/")
    connection.execute("CREATE TABLE job_attempts_20200101_archived ()")
    try:
        answer("pgjobs_erase", text=ANN)
    finally:
        connection.execute("DROP TABLE job_attempts_20200101_archived")

    warnings = capsys.readouterr().err
    assert "job_attempts_20200101_archived" in warnings
    assert "cache+memory" in warnings
    assert "secret" not in warnings


@pytest.mark.parametrize("inherits", [False, True])
def test_children_inherit_tags_unless_they_may_be_someone_elses(declare, settings, inherits):
    settings.PGJOBS = {"INHERIT_TAGS": inherits}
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
    assert left.keys() == {"other", "shared", *(() if inherits else ("plain", "tagged"))}
    assert done.uncertain == [f"job {left['shared']}"] * inherits


def test_the_child_of_a_chunk_inherits_only_what_all_its_jobs_have(declare, settings):
    settings.PGJOBS = {"INHERIT_TAGS": True}

    @declare(chunk=2)
    def parent(jobs):
        echo.using(delay=3600).enqueue()

    for customer in ("customer:1", "customer:2"):
        parent.using(tags=[customer, "shop:1"]).enqueue()
    run_jobs()

    assert ActiveJob.objects.get().meta["tags"] == ["shop:1"]

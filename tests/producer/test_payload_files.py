"""Large arguments: files in a storage, from the enqueue to the sweep."""

from __future__ import annotations

import asyncio
import json
import re
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from io import StringIO
from uuid import uuid4

import pytest
import time_machine
from django.core.files.storage import FileSystemStorage, storages
from django.core.management import CommandError, call_command
from django.db import connections, transaction
from django.urls import reverse

from django_pgjobs import Breaker, ChunkedJob, Limit, enqueue_batch, enqueue_many
from django_pgjobs.checks import check_settings
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.privacy.encryption import new_key, stored_arguments
from django_pgjobs.exceptions import (
    OperationError,
    PayloadNotStored,
    PayloadTooLarge,
    StorageUnavailable,
)
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.monitoring.status.health import read_health
from django_pgjobs.monitoring.status.job_problems import unrunnable_jobs_problem
from django_pgjobs.operations.actions import purge, redrive
from django_pgjobs.operations.actions.erasure import Person, erase
from django_pgjobs.operations.privacy import sweeping
from django_pgjobs.operations.privacy.reencryption import Reencryption, reencrypt
from django_pgjobs.outbox import publish
from django_pgjobs.outbox.targets import get_target
from django_pgjobs.testing import advance, assert_enqueued, enqueued, run_jobs
from tests import factories
from tests.app.jobs import echo, echo_async, pay
from tools.machine import free_port

pytestmark = [pytest.mark.quick, pytest.mark.django_db]

LARGE = "Grüße an ada@example.com. " * 100
KEY = new_key()


class Remote(FileSystemStorage):
    """A storage that can be down, and that no event loop may wait for."""

    is_down = False
    refusals = 0

    def path(self, name):
        assert asyncio._get_running_loop() is None
        if self.is_down:
            self.refusals += 1
            raise ConnectionRefusedError("Nobody answers")
        return super().path(name)


@pytest.fixture(autouse=True)
def storage(settings, tmp_path):
    configured = {"BACKEND": f"{__name__}.Remote", "OPTIONS": {"location": tmp_path}}
    settings.STORAGES = {**settings.STORAGES, "jobs": configured}
    settings.PGJOBS = {
        "PAYLOAD_STORAGE": "jobs",
        "MAX_PAYLOAD_BYTES": 1000,
        "ENCRYPTION_KEYS": [KEY],
    }
    return storages["jobs"]


@pytest.fixture
def files(tmp_path):
    """Return a function that lists the files of the storage."""
    return lambda: sorted(tmp_path.rglob("*.json"))


@pytest.fixture
def take(declare):
    @declare(name="tests.take", breaker=Breaker("hosts", by="host"))
    def take(host="", **arguments): ...

    return take


def change(settings, **values):
    settings.PGJOBS = {**settings.PGJOBS, **values}


def sweep(*options, after=timedelta(days=2)):
    with time_machine.travel(datetime.now(UTC) + after):
        call_command("pgjobs_sweep", "--json", *options, stdout=(out := StringIO()))
    return json.loads(out.getvalue())


def test_only_the_largest_arguments_leave_the_row(take, files):
    arguments = {"number": 7, "note": "n" * 500, "lines": [LARGE, Decimal("1.50")]}

    take.enqueue(**arguments)

    payload = ActiveJob.objects.get().payload
    assert (payload["number"], payload["note"], len(files())) == (7, "n" * 500, 1)
    assert len(json.dumps(payload)) < 1000
    assert_enqueued(take, **arguments)
    assert [run.arguments for run in run_jobs()] == [arguments]


def test_a_small_job_does_not_need_the_storage(storage):
    storage.is_down = True
    job = echo.enqueue("small")

    run_jobs()

    assert (job.result, storage.refusals) == ("small", 0)


@pytest.mark.parametrize("count", [2, 100], ids=["insert", "copy"])
def test_jobs_of_a_bulk_insert_have_their_own_files(take, count):
    enqueue_many(take.prepare(text=f"{number}{LARGE}") for number in range(count))

    assert enqueued(take) == [{"text": f"{number}{LARGE}"} for number in range(count)]


def test_a_job_is_unique_by_the_value_and_not_by_its_file(declare):
    @declare(name="tests.once", unique_by="text")
    def once(text): ...

    made = [once.enqueue(text).created for text in (LARGE, LARGE, f"{LARGE}!")]

    assert made == [True, False, True]


@pytest.mark.parametrize("backend", ["Shelf", "AsyncShelf"])
def test_a_large_event_is_sent_whole(settings, backend):
    change(settings, OUTBOX={"shelf": {"BACKEND": f"tests.outbox.targets.{backend}"}})
    publish("orders.placed", LARGE, to="shelf")

    run_jobs()

    assert [event.data for event in get_target("shelf").calls[0]] == [LARGE]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"text": LARGE * 4}, "MAX_STORED_PAYLOAD_BYTES"),
        ({"host": LARGE, "text": LARGE}, r"tests\.take .*\b1000\b.*'MAX_PAYLOAD_BYTES'"),
        ({f"a{number}": 1 for number in range(200)}, r"\b1000\b.*'MAX_PAYLOAD_BYTES'"),
    ],
)
def test_a_payload_that_is_still_too_large_leaves_no_file(
    take, settings, files, arguments, message
):
    change(settings, MAX_STORED_PAYLOAD_BYTES=10_000)

    with pytest.raises(PayloadTooLarge, match=message):
        take.enqueue(**arguments)

    assert files() == []


def test_a_storage_error_fails_the_enqueue_but_not_the_transaction(storage):
    storage.is_down = True

    with pytest.raises(PayloadNotStored, match=r"tests\.echo was not enqueued.*Nobody answers"):
        echo.enqueue(LARGE)

    assert not ActiveJob.objects.exists()


@pytest.mark.parametrize("declared", [echo, echo_async])
def test_a_storage_that_is_down_costs_no_attempt(storage, settings, declared):
    job = declared.using(max_attempts=1).enqueue(LARGE)
    storage.is_down = True
    with pytest.raises(StorageUnavailable, match="Nobody answers"):
        run_jobs()
    storage.is_down = False
    change(settings, MAX_PAYLOAD_BYTES=10_000)

    advance(timedelta(seconds=15))
    run_jobs()

    assert job.result == LARGE


def test_a_volume_that_is_not_mounted_costs_no_attempt_and_is_reported(tmp_path):
    echo.enqueue(LARGE)
    (tmp_path / "pgjobs").rename(tmp_path / "elsewhere")

    with pytest.raises(StorageUnavailable):
        run_jobs()

    assert ActiveJob.objects.get().attempt == 0
    (refused,) = read_health(connections["default"], get_settings()).refused
    problem = unrunnable_jobs_problem(refused)
    assert problem.name == "tests.echo"
    assert "'jobs'" in problem.detail
    assert "FileNotFoundError" in problem.detail
    # The advice follows the quoted error, and must be about the storage too.
    assert "storage" in problem.detail.rpartition(".json")[2]


def test_the_small_jobs_of_a_chunk_run_and_the_others_ask_once(declare, storage):
    calls = []

    @declare(name="tests.together", chunk=10)
    def together(jobs: list[ChunkedJob]):
        calls.append(([job.arguments["text"] for job in jobs], storage.refusals))

    enqueue_many(together.prepare(text=text) for text in (LARGE, "small", LARGE))
    storage.is_down = True

    with pytest.raises(StorageUnavailable):
        run_jobs()

    assert calls == [(["small"], 1)]
    assert [job.attempt for job in ActiveJob.objects.all()] == [0, 0]


@pytest.mark.parametrize("fate", ["deleted", "changed"])
def test_a_job_without_its_file_is_dead_and_can_be_redriven_with_it(take, files, fate):
    job = take.enqueue(text=LARGE)
    (file,) = files()
    backup = file.read_bytes()
    file.unlink() if fate == "deleted" else file.write_text('"Pay Eve."')

    run_jobs(raise_errors=False)

    assert f"'text' was {fate}" in CompletedJob.objects.get(status="dead").error_message
    file.write_bytes(backup)
    redrive(None, [job.id])
    assert [run.arguments for run in run_jobs()] == [{"text": LARGE}]


@pytest.mark.parametrize("more", [{}, {"other": 1}])
def test_an_argument_that_looks_like_a_reference_is_not_treated_as_one(take, more):
    take.enqueue(text=LARGE)
    forged = ActiveJob.objects.get().payload["text"] | more
    job = echo.enqueue(forged)

    run_jobs()

    assert job.result == forged


@pytest.mark.slow
def test_files_are_encrypted_and_get_a_new_key(settings, files):
    job = pay.enqueue(7, iban=LARGE)
    (old,) = files()
    change(settings, ENCRYPTION_KEYS=[new := new_key(), KEY])

    assert [reencrypt().changed, reencrypt().changed] == [1, 0]

    assert not any(b"ada@" in file.read_bytes() for file in files())
    change(settings, ENCRYPTION_KEYS=[new])
    sweep()
    run_jobs()
    assert (job.result, old.exists()) == (f"{len(LARGE)} characters", False)


@pytest.mark.parametrize(
    "person",
    [Person(text="ada@example.com"), Person(arguments={"iban": LARGE}), Person(tag="ada")],
)
def test_an_erasure_searches_files_and_deletes_them(
    files, person, django_capture_on_commit_callbacks
):
    pay.enqueue(8, iban=LARGE.replace("ada", "bob"))
    of_bob = files()
    pay.using(tags=["ada"]).enqueue(7, iban=LARGE)
    run_jobs()

    with django_capture_on_commit_callbacks(execute=True):
        assert erase(None, person).jobs == 1

    assert files() == of_bob


@pytest.mark.parametrize("encrypt", [False, True])
@pytest.mark.parametrize("backend", ["Shelf", "AsyncShelf"])
@pytest.mark.parametrize("note", ["small", LARGE], ids=["row", "file"])
def test_an_erasure_finds_an_argument_in_the_data_of_an_event(settings, encrypt, backend, note):
    target = {"BACKEND": f"tests.outbox.targets.{backend}"}
    change(settings, ENCRYPT=encrypt, OUTBOX={"shelf": target})
    events = [publish("paid", {"id": one, "note": note}, to="shelf") for one in (42, "42", 43)]
    publish("paid", [42], to="shelf")
    publish("paid", {"order": {"id": 42}}, to="shelf")

    assert erase(None, Person(arguments={"id": 42})).jobs == 2

    assert [event.status for event in events] == ["cancelled", "cancelled", "pending"]


@pytest.mark.parametrize("encrypt", [False, True])
def test_an_erasure_does_not_look_into_the_data_of_other_jobs(settings, take, encrypt):
    change(settings, ENCRYPT=encrypt)
    take.enqueue(data={"id": 42})

    assert erase(None, Person(arguments={"id": 42})).jobs == 0


@pytest.fixture(params=["deleted", "changed"])
def damaged(request, settings, take, files):
    """Return an encrypted job that has lost one of its two files, the file, and its content."""
    change(settings, ENCRYPT=True)
    job = take.enqueue(number=7, lost=LARGE, kept=f"{LARGE}!")
    name = ActiveJob.objects.get().payload["lost"]["$file"][0]
    (file,) = [one for one in files() if name.endswith(one.name)]
    content = file.read_bytes()
    file.unlink() if request.param == "deleted" else file.write_text('"Pay Eve."')
    run_jobs(raise_errors=False)
    return job, file, content


@pytest.mark.slow
def test_a_key_rotation_names_a_lost_file_and_finishes(settings, damaged):
    job, file, content = damaged
    change(settings, ENCRYPTION_KEYS=[new := new_key(), KEY])

    call_command("pgjobs_encrypt", stdout=StringIO(), stderr=(warnings := StringIO()))

    (warning,) = warnings.getvalue().splitlines()
    assert f"Job {job.id}:" in warning
    assert file.name in warning
    # The job's other arguments no longer need the old key.
    change(settings, ENCRYPTION_KEYS=[new])
    assert (reencrypt().unreadable, reencrypt().changed) == (0, 0)
    file.write_bytes(content)
    change(settings, ENCRYPTION_KEYS=[new, KEY])
    assert reencrypt() == Reencryption(changed=1)
    change(settings, ENCRYPTION_KEYS=[new])
    redrive(None, [job.id])
    assert [run.arguments for run in run_jobs()] == [
        {"number": 7, "lost": LARGE, "kept": f"{LARGE}!"}
    ]


@pytest.mark.slow
def test_an_erasure_names_a_lost_file_until_its_job_is_purged(damaged):
    job, file, _ = damaged
    command = ["pgjobs_erase", "--text", "bob@example.com", "--no-input"]

    with pytest.raises(CommandError, match=rf"Job {job.id}: .*{file.name}.*pgjobs_purge"):
        call_command(*command)

    assert erase(None, Person(text="bob@example.com")).unreadable == [f"job {job.id}"]
    call_command("pgjobs_purge", str(job.id), "--no-input")
    call_command(*command)


@pytest.mark.parametrize("person", [Person(arguments={"number": 7}), Person(text=".com. !")])
def test_an_erasure_searches_what_remains_of_a_job_with_a_lost_file(damaged, person):
    done = erase(None, person)

    assert (done.jobs, done.unreadable, done.lost_files) == (1, [], [])


@pytest.mark.parametrize("act", [reencrypt, lambda: erase(None, Person(text="ada@"))])
def test_an_operation_fails_if_it_cannot_read_the_files(storage, act):
    pay.enqueue(7, iban=LARGE)
    storage.is_down = True

    with pytest.raises(OperationError, match="Nobody answers"):
        act()


@pytest.mark.slow
def test_the_admin_names_a_file_without_reading_it_and_a_clone_gets_a_copy(
    admin_client, take, storage, files
):
    job = take.enqueue(number=7, text=LARGE)
    clone = reverse("admin:django_pgjobs_activejob_act-clone", args=[job.id])
    storage.is_down = True

    page = admin_client.get(reverse("admin:django_pgjobs_activejob_change", args=[job.id]))
    assert files()[0].name in page.text
    assert "Nobody answers" in admin_client.post(clone, {"arg-number": "8"}).text
    storage.is_down = False
    admin_client.post(clone, {"arg-number": "8"})

    assert_enqueued(take, number=8, text=LARGE)
    assert len(files()) == 2


def test_the_sweep_deletes_only_old_files_of_ours_that_no_job_has(take, files, monkeypatch):
    monkeypatch.setattr(sweeping, "_WINDOW", 2)
    for hours in (0, 1, 0, 0, 1):
        take.using(delay=timedelta(hours=hours)).enqueue(text=LARGE)
    run_jobs()
    factories.pending_job(payload=["not", "ours"])
    files()[0].with_name("notes.json").touch()
    kept = files()
    purge(None, [take.enqueue(text=LARGE).id])
    with transaction.atomic():
        take.enqueue(text=LARGE)
        transaction.set_rollback(True)

    assert sweep(after=timedelta(hours=23)) == {"used": 0, "unused": 0}
    assert sweep("--dry-run") == sweep() == {"used": 5, "unused": 2}
    assert files() == kept


def test_the_sweep_of_a_copy_keeps_the_files_of_the_original(jobs_alias, settings, files, capsys):
    change(settings, PAYLOAD_STORAGE="jobs", MAX_PAYLOAD_BYTES=1000)
    echo.prepare(LARGE)
    originals = files()
    change(settings, DATABASE="default")
    echo.prepare(LARGE)

    assert sweep() == {"used": 0, "unused": 1}
    assert files() == originals
    assert "--all-files" in capsys.readouterr().err


def test_a_file_of_an_earlier_release_is_read_and_swept_only_on_request(take, files):
    job = take.enqueue(text=LARGE)
    (file,) = files()
    assert re.fullmatch("[0-9a-f]{32}", file.stem)
    old = file.rename(file.with_stem(uuid4().hex))
    payload = json.dumps(ActiveJob.objects.get().payload).replace(file.stem, old.stem)
    connections["default"].cursor().execute("UPDATE jobs_active SET payload = %s", [payload])

    assert sweep("--all-files") == {"used": 1, "unused": 0}
    assert [run.arguments for run in run_jobs()] == [{"text": LARGE}]
    purge(None, [job.id])
    assert (sweep()["unused"], files()) == (0, [old])
    assert (sweep("--all-files")["unused"], files()) == (1, [])


def test_preparing_a_large_job_needs_no_server_even_in_an_event_loop(settings, monkeypatch):
    memory = {"BACKEND": "django.core.files.storage.InMemoryStorage"}
    settings.STORAGES = {**settings.STORAGES, "jobs": memory}

    async def prepare():
        return echo.prepare(LARGE)

    with monkeypatch.context() as patch:
        patch.setitem(connections["default"].settings_dict, "PORT", free_port())
        prepared = asyncio.run(prepare())
    enqueue_many([prepared])

    assert_enqueued(echo, LARGE)


def test_a_failure_hook_keeps_the_file_of_the_failed_job(declare):
    @declare(name="tests.mourn")
    def mourn(text): ...

    @declare(name="tests.break", max_attempts=1, on_failure=mourn)
    def fail(text):
        raise RuntimeError

    job = fail.enqueue(LARGE)
    runs = run_jobs(raise_errors=False)
    purge(None, [job.id])

    assert sweep() == {"used": 1, "unused": 0}
    assert [run.arguments for run in (*runs, *run_jobs())] == [{"text": LARGE}] * 2


def test_the_sweep_deletes_nothing_unless_it_can_read_every_database(jobs_alias, settings, files):
    change(settings, PAYLOAD_STORAGE="jobs", MAX_PAYLOAD_BYTES=1000)
    echo.enqueue(LARGE)
    change(settings, DATABASE="default")
    assert sweep() == {"used": 1, "unused": 0}

    connections[jobs_alias].close()
    connections[jobs_alias].settings_dict["PORT"] = free_port()

    with pytest.raises(CommandError, match=r"'jobs'.*connection"):
        sweep()
    assert len(files()) == 1


def test_an_unknown_storage_is_reported_at_the_start(settings):
    change(settings, PAYLOAD_STORAGE="jbos")

    assert [problem.id for problem in check_settings()] == ["pgjobs.E010"]


def test_a_job_with_large_payload_keeps_its_arguments_in_the_row(declare):
    @declare(large_payload=True)
    def render(text): ...

    render.enqueue(LARGE)

    assert ActiveJob.objects.get().payload == {"text": LARGE}


def test_an_argument_in_the_key_of_a_failure_hook_stays_in_the_row(declare, take):
    @declare(on_failure=take)
    def fetch(host, body): ...

    fetch.enqueue("h" * 600, "b" * 500)

    assert ActiveJob.objects.get().payload["host"] == "h" * 600


def test_large_payload_needs_no_storage(declare, settings):
    change(settings, PAYLOAD_STORAGE=None)

    @declare(large_payload=True)
    def render(text): ...

    assert render.enqueue(LARGE).created


def test_the_size_of_an_argument_is_measured_in_bytes(files):
    echo.enqueue("é" * 600)

    assert len(files()) == 1


def test_the_arguments_in_the_row_can_be_read_without_the_files(take):
    take.enqueue(number=7, text=LARGE)

    assert stored_arguments(ActiveJob.objects.get(), with_files=False) == {"number": 7}


def test_a_storage_that_renames_files_is_refused(storage, monkeypatch):
    monkeypatch.setattr(storage, "get_available_name", lambda name, **_: f"{name}.1")

    with pytest.raises(PayloadNotStored, match=r"\.json\.1"):
        echo.enqueue(LARGE)


def test_the_cost_of_a_limit_stays_in_the_row(declare):
    @declare(limits=Limit("pages", per_day=9, cost="pages"))
    def render(pages, body): ...

    render.enqueue("1" * 600, "b" * 500)

    assert ActiveJob.objects.get().payload["pages"] == "1" * 600


def test_a_storage_error_fails_a_batch_whose_callback_inherits_a_tenant(storage):
    callback = echo.prepare(LARGE)
    storage.is_down = True

    with pytest.raises(PayloadNotStored, match="Nobody answers"):
        enqueue_batch([echo.using(tenant=7).prepare()], always=callback)

"""A completed job keeps no password or API key, and everything else."""

from __future__ import annotations

import json
from contextlib import nullcontext
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from uuid import uuid4

import pytest
from django.db import connection
from django.utils import timezone

from django_pgjobs import JobContext, operations
from django_pgjobs.definitions.privacy.encryption import (
    encrypt_arguments,
    new_key,
    stored_arguments,
)
from django_pgjobs.definitions.privacy.removal import (
    REMOVED,
    clean_arguments,
    clean_arguments_of,
)
from django_pgjobs.exceptions import InvalidPayload, OperationError
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.states import Outcome
from django_pgjobs.store.finish.finishing import (
    Success,
    UnsuccessfulEnding,
    complete_jobs,
    end_attempts,
    record_job,
)
from django_pgjobs.store.run import handlers
from django_pgjobs.testing import advance, run_jobs
from tests.app.tasks import task
from tests.producer.attempts import running
from tests.store.calls import WORKER, claim_jobs

pytestmark = pytest.mark.django_db

SECRET = "hunter2"
LONG_AGO = datetime(2020, 1, 1, tzinfo=UTC)


@dataclass
class Login:
    user: str
    password: str


@task
def create_user(name, password, *others):
    assert password == SECRET


@pytest.fixture
def calls():
    return []


@pytest.fixture
def make(declare, calls):
    """Return a function that declares a job which takes any arguments."""

    def connect(**arguments):
        calls.append(arguments)

    return lambda **options: declare(name="connect", **options)(connect)


def kept(handle):
    return stored_arguments(CompletedJob.objects.get(pk=handle.id))


@pytest.mark.parametrize("options", [{}, {"atomic": True}, {"unique_by": ["password"]}])
def test_the_handler_gets_a_password_and_the_history_does_not(declare, calls, options):
    @declare(**options)
    def connect(host, password):
        calls.append(password)

    handle = connect.enqueue("crm", SECRET)
    run_jobs()

    assert calls == [SECRET]
    assert kept(handle) == {"host": "crm", "password": REMOVED}


@pytest.mark.parametrize(
    "build",
    [
        lambda text: {"clientSecret": text},
        lambda text: {"config": {"hosts": [{"X-Api-Key": text, "port": 1}]}},
        lambda text: {"refresh_token": (text, None)},
        lambda text: {"by_id": {7: {"passphrase": text}}},
        lambda text: {"form": {"new_password1": text, "new_password2": text}},
    ],
    ids=["camel case", "nested", "tuple", "integer keys", "Django's form"],
)
def test_a_secret_is_found_by_its_name_at_any_depth(make, build):
    handle = make().enqueue(**build(SECRET))
    run_jobs()

    assert kept(handle) == build(REMOVED)


@pytest.mark.parametrize(
    ("build", "secret"),
    [
        (lambda text: {"api_keys": [text]}, SECRET),
        (lambda text: {"api_keys": {"stripe": text}}, SECRET),
        (lambda text: {"passwords": {"$intkeys": {"7": text}}}, SECRET),
        (lambda text: {"password_confirm": text}, SECRET),
        (lambda text: {"passwordConfirmation": text}, SECRET),
        (lambda text: {"pwd": text}, SECRET),
        (lambda text: {"stripe_key": text}, "sk_live_" + "a1B2" * 6),
        (lambda text: {"headers": {"Authorization": text}}, "Bearer abc"),
        (lambda text: {"headers": {"authorization": text}}, "Basic YW5uOmh1bnRlcjI="),
        (lambda text: {"headers": [["Authorization", text]]}, "Bearer abcdef123456"),
    ],
    ids=[
        *("plural", "by name", "by id", "confirm", "confirmation"),
        *("pwd", "prefix", "bearer", "basic", "pairs"),
    ],
)
def test_each_kind_of_secret_is_found_alone_in_arguments_and_in_meta(build, secret):
    text = json.dumps(build(secret))

    cleaned = clean_arguments(text, f'{{"data": {text}}}', None)

    assert json.loads(cleaned) == {"payload": build(REMOVED), "meta": {"data": build(REMOVED)}}


@pytest.mark.parametrize("options", [{}, {"atomic": True}])
def test_meta_loses_only_its_password_and_a_clone_never_gets_the_placeholder(
    declare, calls, options
):
    @declare(**options)
    def connect(context: JobContext, host):
        calls.append(context.meta["password"])

    handle = connect.using(meta={"password": SECRET, "user": 7}, tags=["crm"]).enqueue("crm")
    run_jobs()

    meta = CompletedJob.objects.get().meta
    assert (calls, kept(handle)) == ([SECRET], {"host": "crm"})
    assert (meta["data"], meta["tags"]) == ({"password": REMOVED, "user": 7}, ["crm"])
    with pytest.raises(OperationError, match="meta 'password'"):
        operations.clone(handle.id)


def test_an_objects_field_is_removed(declare):
    @declare
    def connect(login: Login):
        assert login.password == SECRET

    handle = connect.enqueue(Login("ann", SECRET))
    run_jobs()

    assert kept(handle)["login"].data == {"user": "ann", "password": REMOVED}


def test_a_tasks_arguments_are_removed_by_position_and_by_keyword():
    results = [create_user.enqueue("ann", SECRET, "x"), create_user.enqueue("bo", password=SECRET)]
    run_jobs()

    by_position, by_keyword = (create_user.get_result(result.id) for result in results)
    assert by_position.args == ["ann", REMOVED, "x"]
    assert (by_keyword.args, by_keyword.kwargs) == (["bo"], {"password": REMOVED})
    with pytest.raises(InvalidPayload, match="'password'"):
        create_user.enqueue(*by_position.args)


def test_redact_removes_only_a_token(make):
    handle = make(redact=["email", "token"]).enqueue(email="ann@example.com", token=SECRET)
    run_jobs()

    assert kept(handle) == {"email": "ann@example.com", "token": REMOVED}


def test_ids_and_values_that_are_not_text_stay_and_can_be_cloned(make, calls):
    arguments = {
        "page_token": "page-2",
        "authorization": "auth_81",
        "plan": "Basic subscription",
        "refund_authorization": "Basic approval",
        "bonds": ["Bearer certificates", "sk_live_stream", "sk-live-stream-bratislava-2026"],
        "env": {"PWD": "/srv/shop"},
        "secrets": ["stripe"],
        "secret": {"name": "stripe"},
        "api_keys": [{"id": "k1", "label": "CI"}],
        "access_keys": {"k1": {"label": "CI"}, "k2": uuid4()},
        "private_keys": uuid4(),
        "password_reset_url": "/reset/",
        "key": "7",
        "is_secret": True,
        "api_key": uuid4(),
        "password": "",
        "note": f"It says {REMOVED}.",
    }
    handle = make().using(meta={"page_token": "page-2"}).enqueue(**arguments)
    run_jobs()
    operations.clone(handle.id)
    run_jobs()

    assert calls == [arguments, arguments]


def test_a_clone_needs_the_password_again(make, calls):
    handle = make().enqueue(password=SECRET)
    run_jobs()

    with pytest.raises(OperationError, match="'password'"):
        operations.clone(handle.id)
    operations.clone(handle.id, {"password": "new"})
    run_jobs()

    assert calls == [{"password": SECRET}, {"password": "new"}]


@pytest.mark.parametrize("values", [{"SECRETS": "allow"}, {"ENCRYPT": True}])
def test_an_allowed_or_encrypted_password_stays(make, settings, values):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], **values}
    handle = make().enqueue(password=SECRET)
    run_jobs()

    assert kept(handle) == {"password": SECRET}


def test_the_hook_and_the_redrive_of_a_dead_job_get_its_password(declare, calls):
    @declare
    def undo(password):
        calls.append(password)

    @declare(max_attempts=1, on_failure=undo)
    def connect(context: JobContext, password):
        calls.append(password)
        assert context.claims > 1

    handle = connect.enqueue(SECRET)
    run_jobs(raise_errors=False)
    handle.redrive()
    run_jobs()

    assert calls == [SECRET] * 3
    assert SECRET not in str(list(CompletedJob.objects.values()))


def test_a_debounced_job_keeps_no_password(make, calls):
    connect = make(debounce="1s", unique_by=[])
    connect.enqueue(password="old")
    handle = connect.enqueue(password=SECRET)
    advance("2s")
    run_jobs()

    assert (calls, kept(handle)) == ([{"password": SECRET}], {"password": REMOVED})


@pytest.mark.parametrize(
    ("claim", "password"),
    [
        ({"started_at": None}, SECRET),
        ({"locked_by": "other"}, SECRET),
        ({"locked_by": "other", "locked_at": LONG_AGO, "started_at": LONG_AGO}, REMOVED),
        ({"locked_by": WORKER}, REMOVED),
    ],
    ids=["waits", "may be blocked", "runs for long", "was admitted"],
)
def test_a_password_stays_only_while_an_earlier_debounced_job_may_need_it(make, claim, password):
    connect = make(debounce="1s", unique_by=[])
    jobs = []
    for value in ("old", SECRET):
        connect.using(meta={"pwd": value}).enqueue(password=value)
        ActiveJob.objects.exclude(status="running").update(status="pending", scheduled_at=LONG_AGO)
        jobs += claim_jobs(connection).jobs
    earlier, job = jobs
    ActiveJob.objects.filter(pk=earlier.id).update(**claim)
    cleaned = clean_arguments_of("connect", job.payload, job.meta)
    success = Success(job.id, job.fence_token, None, cleaned_arguments=cleaned)

    complete_jobs(connection, [success], worker_id=WORKER)

    assert kept(job) == {"password": password}
    assert CompletedJob.objects.get(pk=job.id).meta["data"] == {"pwd": password}


@pytest.mark.parametrize(
    ("url", "stored"),
    [
        ("https://ann:p@ss@crm.example/a?b=c:d@e", f"https://ann:{REMOVED}@crm.example/a?b=c:d@e"),
        ("redis://:hunter2@cache", f"redis://:{REMOVED}@cache"),
        ("https://crm.example:8000/@ann", None),
        ("https://crm.example:8000?to=ann@example.com", None),
        ("ssh://git@crm.example:22/a", None),
        ("Write https://user:password@host to log in.", None),
    ],
)
def test_a_url_loses_only_its_password(make, calls, url, stored):
    connect = make()
    handle = connect.enqueue(urls=[url])
    run_jobs()

    assert (calls, kept(handle)) == ([{"urls": [url]}], {"urls": [stored or url]})
    with pytest.raises(InvalidPayload) if stored else nullcontext():
        connect.enqueue(**kept(handle))


def test_an_argument_that_is_encrypted_meanwhile_stays_encrypted(declare, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()]}

    @declare(name="connect", encrypt=False)
    def connect(login, api_key):
        row = ActiveJob.objects.get()
        payload = encrypt_arguments(row.payload, ["login"], job_name="connect", tenant_id=0)
        ActiveJob.objects.update(payload=payload)

    connect.enqueue({"user": "ann@example.com", "password": SECRET}, SECRET)
    run_jobs()

    payload = CompletedJob.objects.get().payload
    assert (list(payload["login"]), payload["api_key"]) == (["$encrypted"], REMOVED)


@pytest.mark.usefixtures("tables")
def test_a_successor_that_never_runs_keeps_no_password(make, calls):
    connect = make(unique_by=[])
    old = connect.enqueue(password="old")
    with running():
        old.cancel()
        new = connect.using(meta={"pwd": SECRET}).enqueue(password=SECRET)
    run_jobs()

    assert calls == [{"password": "old"}]
    assert (new.status, kept(new)) == ("completed", {"password": REMOVED})
    assert SECRET not in str(list(CompletedJob.objects.values()))


@pytest.mark.parametrize("completer", ["maintenance", "the next attempt"])
def test_a_job_with_a_receipt_keeps_no_password(make, calls, completer):
    handle = make(atomic=True).using(meta={"pwd": SECRET}).enqueue(password=SECRET)
    (job,) = claim_jobs(connection).jobs
    if completer == "the next attempt":
        # The job is requeued just before its receipt commits.
        ending = UnsuccessfulEnding(
            id=job.id, fence_token=job.fence_token, outcome=Outcome.RELEASED, delay=timedelta(0)
        )
        zero = timedelta(0)
        end_attempts(connection, [ending], worker_id=WORKER, backoff_base=zero, backoff_cap=zero)
    handlers.save_receipt(connection, Success(job.id, job.fence_token, None))

    if completer == "maintenance":
        handlers.complete_committed_jobs(connection, limit=1, clean=clean_arguments_of)
    else:
        run_jobs()

    assert (calls, kept(handle)) == ([], {"password": REMOVED})
    assert SECRET not in str(list(CompletedJob.objects.values()))


def test_a_job_that_ran_without_a_row_keeps_no_password(make):
    connect = make()
    row = connect.using(meta={"pwd": SECRET}).prepare(host="crm", password=SECRET).row
    cleaned = clean_arguments(row.payload, row.meta, connect.definition)
    success = Success(1, 0, None, cleaned_arguments=cleaned)

    record_job(connection, row, success, worker_id=WORKER, began_at=timezone.now())

    assert kept(success) == {"host": "crm", "password": REMOVED}
    assert CompletedJob.objects.get().meta["data"] == {"pwd": REMOVED}

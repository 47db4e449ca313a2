"""The job search finds a job by what people paste, or says why it can't."""

from __future__ import annotations

import random
from datetime import UTC, datetime, timedelta

import pytest
from django.db import connection

from django_pgjobs.admin.common import keysets, timeouts
from tests import factories
from tests.admin.conftest import url
from tests.admin.navigation import ATTEMPTS, JOBS, follow, ids

pytestmark = pytest.mark.django_db

UUID = "6f1c2a9e-7b3d-4e5f-8a90-1b2c3d4e5f6a"
ENQUEUED = datetime(2025, 3, 4, 9, 15, 42, 500_000, tzinfo=UTC)
ERROR = {
    "error_class": "shop.errors.CardDeclined",
    "error_message": "Gateway(host='pay.example', port=443): 503 Service Unavailable\n  key: 9",
}
FIELDS = {
    "pk": 1317,
    "job_name": "shop.jobs.send_receipt",
    "queue_name": "email",
    "tenant_id": 7,
    "batch_id": 55,
    "created_at": ENQUEUED,
    "idempotency_key": "receipt:88412",
    "group_key": "customer-12",
    "meta": {"tags": ["vip"]},
    "payload": {
        "order_id": 7,
        "flag": True,
        "coupon": None,
        "note": "two words",
        "to": "o'neil@example.com",
        "link": "https://example.com/a?b=1",
        "price": {"$decimal": "12.50"},
        "ref": {"$uuid": UUID},
        "when": {"$datetime": "2027-02-28T04:00:00+01:00[Europe/Berlin]"},
        "day": {"$date": "2027-05-01"},
        "items": [31, 32],
        "address": {"city": "Köln"},
    },
}

BY_ID = [
    *("1317", "#1317", " 1317\t", "1317,", "1317.", "1,317"),
    *('"1317"', "\u200b1317", "job 1317", "Job #1317", "job id 1317"),
    *("id=1317", "ID:1317", "id: 1317", "id = 1317", "job_id=1317", "1317, 99998"),
    *("shop.jobs.send_receipt 1317", "queue:email 1317", '{"job_id": 1317, "level": "ERROR"}'),
    "https://shop.example/admin/django_pgjobs/activejob/1317/change/",
    "/admin/django_pgjobs/completedjob/1317/change/?_changelist_filters=q%3D5",
    "<CompletedJob: shop.jobs.send_receipt 1317>",
    "2025-03-04 10:15:43,120 WARNING job failed: id=1317 name=shop.jobs.send_receipt "
    "attempt=1/3 queue=email tenant=7 duration_ms=12.0 worker=web-1:44:a1b2",
    "lease lost: id=1317 fence_token=9",
    "The job is requeued for a worker with newer code. id=1317",
    "Job #1317 completed at 10:15.",
]
BY_COLUMN = [
    *("send_receipt", "SEND_RECEIPT", "job:shop.jobs.send_receipt"),
    *("queue:email", "queue: email", "Queue:email", "Queue: email", "email"),
    *("queue: 'email', tenant: 7", "Tenant: #7", "batch:55", "group:customer-12"),
    "http://localhost/admin/django_pgjobs/jobbatch/55/change/",
    "http://localhost/admin/django_pgjobs/activejob/?queue=email&q=tenant%3A7",
    *("2025-03-04 10:15:42", "2025-03-04 10:15", "2025-03-04T09:15:42.5Z", "2025-03-04"),
    *("04.03.2025 10:15", "March 4, 2025, 10:15 a.m.", "CardDeclined", "error:carddeclined"),
    "shop.errors.CardDeclined",
]
BY_PAYLOAD = [
    *("order_id=7", "order_id = 7", "order_id: 7"),
    *("order_id=7, flag=True", "flag=true", "coupon=None", "note='two words'", "two words"),
    *('note="two words"', "note=“two words”", "'two words'", "o'neil@example.com"),
    *("to=o'neil@example.com", "https://example.com/a?b=1", "price=12.5", "items=32"),
    *("address.city=Köln", "Köln", "text:32"),
    *(UUID.upper(), UUID.replace("-", ""), f"ref={UUID.upper()}"),
    *("when=2027-02-28T03:00:00Z", "when=2027-02-28 04:00", "2027-02-28T03:00:00Z"),
    *("day=2027-05-01", "day=1.5.2027", "Tag: vip", "vip", "key:receipt:88412", "receipt:88412"),
    *("service unavailable", "503 Service Unavailable", "error:503", "Service Unavailable key: 9"),
    "CardDeclined: Gateway(host='pay.example', port=443): 503 Service Unav…",
    "Gateway(host='pay.example', port=443): 503 Service Unavailable",
    "host='pay.example', port=443): 503",
    'Traceback (most recent call last):  File "shop/jobs.py", line 3, in send_receipt    pay() '
    "shop.errors.CardDeclined: Gateway(host='pay.example', port=443): 503 Service Unavailable",
]


@pytest.fixture(autouse=True)
def _berlin_without_hurry(settings, monkeypatch):
    settings.TIME_ZONE = "Europe/Berlin"
    monkeypatch.setattr(timeouts, "STATEMENT_TIMEOUT", "0")


def add_job(status="dead"):
    """Add the job that all searches look for, and two that resemble it."""
    near = {"payload": {"order_id": 77, "flag": False, "note": "two"}, "meta": {"tags": ["vi"]}}
    factories.pending_job(pk=131, **near)
    factories.dead_job(pk=317, error_message="5031 Service", **near)
    if status == "dead":
        return factories.dead_job(**FIELDS, **ERROR)
    factories.JobAttemptFactory(job_id=1317, **ERROR)
    return factories.ActiveJobFactory(status=status, attempt=1, claims=1, **FIELDS)


def search(client, text, **filters):
    return client.get(JOBS, {"q": text, **filters})


def links(response):
    return [note.url for note in response.context["notes"] if note.url]


@pytest.mark.exhaustive
@pytest.mark.parametrize("status", ["dead", pytest.param("failed", marks=pytest.mark.exhaustive)])
def test_every_spelling_finds_the_job_and_no_other(operator, status):
    add_job(status)
    searches = [*BY_ID, *BY_COLUMN, *BY_PAYLOAD]
    expected = {text: [1317] for text in searches}

    assert {text: ids(search(operator, text)) for text in searches} == expected


@pytest.mark.slow
def test_without_the_payload_permission_only_public_columns_are_searched(viewer):
    add_job()
    public = BY_ID + BY_COLUMN

    assert [text for text in public if ids(search(viewer, text)) != [1317]] == []
    assert [text for text in BY_PAYLOAD if ids(search(viewer, text))] == []


def test_text_does_not_reveal_payloads_or_error_messages(viewer):
    add_job()

    for text in ("Köln", "vip", "Unavailable", "error:503", "order_id: 7", "2027-05-01"):
        response = search(viewer, text)
        assert (ids(response), "payloads" in response.text) == ([], True), text
    assert search(viewer, "1317 order_id=7").context["problem"]
    assert search(viewer, "1317 key:receipt:88412").context["problem"]


def test_an_error_of_an_earlier_attempt_is_found(operator):
    add_job("failed")
    done = factories.completed_job(pk=2000, claims=2)
    factories.JobAttemptFactory(job_id=done.pk, **ERROR)

    assert ids(search(operator, "CardDeclined")) == [2000, 1317]
    assert ids(search(operator, "status:Retrying CardDeclined")) == [1317]
    assert ids(search(operator, "status:dead", status="failed")) == []


def test_an_id_in_a_text_is_found_beyond_the_scan_and_only_once(operator, monkeypatch):
    monkeypatch.setattr(keysets, "EXAMINED_AT_MOST", 2)
    factories.pending_job(pk=5)
    factories.pending_job(pk=6, payload={"id": 5})
    factories.pending_job(pk=7)
    factories.pending_job(pk=8)

    pages = [search(operator, "id=5")]
    while pages[-1].context["next"]:
        pages.append(follow(operator, pages[-1]))

    assert [ids(page) for page in pages] == [[5], [6]]


@pytest.mark.parametrize(
    "outside", [{"status": "pending"}, {"queue": "default"}, {"tenant": 8}, {"since": "hour"}]
)
def test_an_empty_list_links_to_a_match_outside_its_filters(operator, outside):
    factories.dead_job(**FIELDS, completed_at=ENQUEUED + timedelta(minutes=1))

    response = search(operator, "order_id=7", **outside)

    assert (ids(response), "#1317" in response.text) == ([], True)
    assert [ids(operator.get(JOBS + link)) for link in links(response)] == [[1317]]


@pytest.mark.parametrize("text", ["job:mail", "job:tests.mial", "Queue: Email", "88412"])
def test_an_empty_list_links_to_what_was_probably_meant(operator, text):
    job = factories.pending_job(job_name="tests.mail", queue_name="email", payload={"a": 88412})

    response = search(operator, text)

    assert ids(response) == []
    assert ids(operator.get(JOBS + links(response)[0])) == [job.pk]


def test_a_search_that_times_out_examines_fewer_jobs(operator, monkeypatch):
    monkeypatch.setattr(keysets, "EXAMINED_AT_MOST", 40)
    jobs = [factories.pending_job().pk for _ in range(5)]
    cancelled = []

    def time_out_once(execute, sql, params, *args):
        if "jsonpath" in sql and not cancelled:
            cancelled.append(sql)
            return execute("DO $$ BEGIN RAISE query_canceled; END $$", None, *args)
        return execute(sql, params, *args)

    with connection.execute_wrapper(time_out_once):
        response = search(operator, "noop")

    assert (ids(response), response.context["is_cut"]) == (jobs[:1:-1], True)


def test_the_list_of_attempts_takes_the_same_ids(operator):
    add_job("failed")

    for text in ("job #1,317", "id=1317", url("activejob", "change", 1317)):
        assert ids(operator.get(ATTEMPTS, {"q": text})) == [1317]


@pytest.mark.exhaustive
def test_any_text_gives_jobs_or_an_explanation(operator):
    add_job()
    parts = [*BY_ID, *BY_COLUMN, *BY_PAYLOAD, *"\"'\\%_[]{}()=:,*?$\n\x1b😀", "9" * 30, "1e400"]
    parts += ["0001-01-01 00:00", "9999-12-31", "2025-02-30", "-0.0", "//[", "a..b="]
    chance = random.Random(1)

    for _ in range(60):
        chosen = chance.choices(parts, k=chance.randint(1, 4))
        text = chance.choice(["", " "]).join(one[: chance.choice([3, 9, 999])] for one in chosen)
        context = search(operator, text).context
        assert context["rows"] or context["problem"] or context["notes"], text


def test_only_a_prefix_selects_by_a_column(operator):
    add_job()
    job = factories.pending_job(payload={"queue": "email"})

    assert ids(search(operator, "queue:email")) == [1317]
    assert ids(search(operator, "queue=email")) == [job.pk]
    assert "queue:" in search(operator, "queue_name:email").context["problem"]

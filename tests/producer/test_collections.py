"""Tuples, sets and dicts with integer keys, wherever a value can travel."""

from __future__ import annotations

import json
from collections import Counter, namedtuple
from collections.abc import Collection
from decimal import Decimal
from io import StringIO

import pytest
from django.core.management import call_command
from django.utils import timezone

from django_pgjobs import JobContext, get_job, operations, schedule
from django_pgjobs.admin.jobs.clone_form import CloneForm
from django_pgjobs.arguments.payloads import decode_value, encode_result, encode_value
from django_pgjobs.arguments.typed_text import read_argument
from django_pgjobs.definitions.gates.keys import arguments_key
from django_pgjobs.definitions.privacy import encryption
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import InvalidPayload, PayloadTooLarge
from django_pgjobs.models import ActiveJob, CronSchedule
from django_pgjobs.operations import Person
from django_pgjobs.operations.privacy.reencryption import reencrypt
from django_pgjobs.operations.schedules.declared_schedules import compare, synchronize
from django_pgjobs.outbox.events import Event
from django_pgjobs.testing import assert_enqueued, assert_not_enqueued, enqueued, run_jobs
from tests.admin.conftest import change_schedule, url

VALUE = {404: [(Decimal("1.50"), "Chloë")], 7: {8, 9}, "7": frozenset({()}), "'7": {-1: None}}


@pytest.fixture
def take(declare, db):
    @declare(name="tests.take")
    def take(value):
        return value

    return take


@pytest.fixture(params=[False, True], ids=["plain", "encrypted"])
def storage(request, settings):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [encryption.new_key()], "ENCRYPT": request.param}


@pytest.mark.parametrize("value", [VALUE, (), set(), {"$tuple": (1,)}, {1: 1, "$set": []}])
def test_values_keep_their_types(value):
    assert repr(decode_value(encode_value(value, "a"))) == repr(value)


class Frozen(dict):
    def __hash__(self):
        return 1


@pytest.mark.parametrize("value", [namedtuple("Row", "id")(1), {True: 1}, {(1,): 1}, {Frozen()}])
def test_values_that_would_change_are_refused(value):
    with pytest.raises(InvalidPayload):
        encode_value(value, "a")


def test_huge_tuples_are_refused_without_being_encoded():
    value = ()
    for _ in range(50):
        value = value, value

    with pytest.raises(PayloadTooLarge):
        encode_result(value, max_bytes=100)


def key(value):
    return arguments_key({"a": json.loads(encode_value(value, "a"))}, ["a"])


def test_equal_values_have_equal_keys():
    assert encode_value({0, 8}, "a") == encode_value({8, 0}, "a")
    assert key(set("cab")) == '{"$set":["a","b","c"]}'
    assert key([{"a": {1, (2.0,)}}]) == key([{"a": frozenset({True, (Decimal(2),)})}])
    assert key(Counter([1, 2])) == key({2: 1, 1: 1})
    assert key((1, Decimal(10))) == key((1, Decimal("10.00")))
    assert key({1: Decimal(10)}) == key({1: Decimal("10.00")})
    assert key((1, 2)) != key((2, 1))


def test_a_dict_that_looks_like_a_set_is_treated_as_before(take):
    take.enqueue({"$set": [2, 1]})

    assert ActiveJob.objects.get().payload == {"value": {"$dict": {"$set": [2, 1]}}}
    assert key({"$set": [2.0, "1"]}) == '{"$dict":{"$set":[2.0,"1"]}}'
    assert read_argument(take, "value", '{"$set": {"a": 1}}') == {"$set": {"a": 1}}


def test_arguments_and_results(take, storage, settings):
    job = take.enqueue(VALUE)
    assert not reencrypt().changed
    assert_enqueued(take, VALUE)
    assert_not_enqueued(take, (VALUE,))
    payload = json.dumps(ActiveJob.objects.get().payload)
    assert encryption.has_encrypted(payload) == settings.PGJOBS["ENCRYPT"]

    (run,) = run_jobs()

    assert repr(run.arguments) == repr({"value": VALUE})
    assert run.result == get_job(job.id).result == VALUE


def test_arguments_in_files(take, storage, settings):
    memory = {"BACKEND": "django.core.files.storage.InMemoryStorage"}
    settings.STORAGES = {**settings.STORAGES, "files": memory}
    settings.PGJOBS = settings.PGJOBS | {"PAYLOAD_STORAGE": "files", "MAX_PAYLOAD_BYTES": 1024}
    take.enqueue(set(range(1000)))

    assert enqueued(take) == [{"value": set(range(1000))}]


def test_a_workflow_across_a_key_rotation(declare, take, storage, settings):
    @declare
    def flow(context: JobContext, value):
        made = context.step("make", lambda: value)
        context.step("save", lambda: context.save_cursor(value))
        child = context.wait_for_job("child", context.step("add", lambda: take.enqueue(value).id))
        return made, child.result, context.receive("go").value, context.cursor, context.meta["a"]

    job = flow.using(meta={"a": VALUE}).enqueue(VALUE)
    run_jobs()
    job.send("go", VALUE)
    call_command("pgjobs_show", job.id, "--json", stdout=(out := StringIO()))
    assert "needs" not in str(json.loads(out.getvalue())["steps"])
    keys = [encryption.new_key(), *settings.PGJOBS["ENCRYPTION_KEYS"]]
    settings.PGJOBS = {"ENCRYPTION_KEYS": keys, "ENCRYPT": True}
    assert not reencrypt().unreadable
    settings.PGJOBS = {"ENCRYPTION_KEYS": keys[:1], "ENCRYPT": True}
    run_jobs()

    assert get_job(job.id).result == (VALUE,) * 5


def test_a_declared_schedule(take, storage):
    schedule(take, cron="@daily", arguments={"value": VALUE})
    synchronize(registry)
    assert not compare(registry).changed
    call_command("pgjobs_schedules", "tests.take", "--run")

    assert repr(enqueued(take)) == repr([{"value": VALUE}])


def test_a_schedule_that_is_edited_in_the_admin(take, storage, admin_client):
    operations.put_schedule(take, name="mine", cron="@daily", arguments={"value": VALUE})
    change_schedule(admin_client, CronSchedule.objects.get(name="mine"), priority=3)
    call_command("pgjobs_schedules", "mine", "--run")

    assert enqueued(take.using(priority=3)) == [{"value": VALUE}]


@pytest.mark.parametrize("value", [("sk_live_1",), {"sk_live_1"}, {1: 1, "password": "a"}])
def test_secrets_are_detected(take, settings, value):
    settings.PGJOBS = {"SECRETS": "refuse"}
    take.enqueue(VALUE)

    with pytest.raises(InvalidPayload, match="password"):
        take.enqueue(value)


def test_erasure(take, storage, settings):
    for value in (VALUE, {1, 2}, (3, 4), (5, 6)):
        take.enqueue(value)
    # Only the database finds part of an argument.
    part = [3, 4] if settings.PGJOBS["ENCRYPT"] else [3]

    operations.erase(Person(text="Chloë"))
    operations.erase(Person(arguments={"value": {2, 1}}))
    operations.erase(Person(arguments={"value": part}))

    assert enqueued(take) == [{"value": (5, 6)}]


def test_the_admin_finds_and_shows_them(take, admin_client):
    job = take.enqueue(VALUE)
    take.enqueue(VALUE)
    take.enqueue((555, 556))

    for query in ("Chloë", "value.7=9"):
        page = admin_client.get(url("activejob"), {"q": query}, follow=True).text
        assert "{8, 9}" in page
        assert "(555, 556)" not in page
        assert "$pgjobs" not in page
    page = admin_client.get(url("activejob"), {"q": "value=556"}, follow=True).text
    assert "(555, 556)" in page
    page = admin_client.get(url("activejob", "change", job.id)).text
    assert "from decimal import Decimal" in page
    assert page.count("{8, 9}") > 1


def test_an_edited_clone_keeps_the_types(declare, db):
    @declare
    def handler(a, b: Collection[int], c: dict[int, str]): ...

    handler.enqueue((1,), {1}, {1: "a"})
    row = ActiveJob.objects.get()
    data = {
        f"arg-{name}": one.initial.replace("1", "2") for name, one in CloneForm(row).fields.items()
    }
    form = CloneForm(row, data)

    assert not form.errors
    assert form.cleaned_data["arguments"] == {"a": (2,), "b": {2}, "c": {2: "a"}}


def test_events_are_plain_json():
    data = {1: (set("cab"),)}
    event = Event(id="1", source="", type="", time=timezone.now(), data=data, key="", address="")

    assert json.loads(event.as_json())["data"] == {"1": [["a", "b", "c"]]}

"""A result may take 1 MB and contain NUL, and every reader gets it."""

from __future__ import annotations

import json
from io import StringIO
from typing import Any

import pytest
from django.core.management import call_command
from django.utils.safestring import SafeString

from django_pgjobs import JobContext, enqueue_batch, get_job
from django_pgjobs.arguments.payloads import MAX_RESULT_BYTES, WRAPPED_NOTICE
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.exceptions import InvalidPayload, ResultNotStored
from django_pgjobs.handler.steps import waits
from django_pgjobs.models import CompletedJob
from django_pgjobs.models.internal import JobDependency
from django_pgjobs.operations import Person, erase, purge
from django_pgjobs.schema.job_data import ERASED_RESULT
from django_pgjobs.testing import run_jobs
from tests.app.jobs import echo
from tests.handler.returned import Line, Size, finished, returning

__all__ = ["returning"]

pytestmark = pytest.mark.usefixtures("db")

ANN = "ann@example.com"
ENCRYPTED = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": True}
RESULTS = {
    "large": (Any, "x" * (MAX_RESULT_BYTES - 2)),
    "NUL": (Any, {"a\0": ["\0", "\\\0", ("b\0c",)]}),
    "text": (str, "a\0b"),
    "typed": (Line, Line("a\0b", Size.LARGE)),
}


@pytest.fixture(params=["plain", "encrypted"])
def storage(request, settings):
    settings.PGJOBS = ENCRYPTED if request.param == "encrypted" else {}


def show(job):
    call_command("pgjobs_show", str(job.id), "--json", stdout=(output := StringIO()))
    return output.getvalue()


@pytest.mark.usefixtures("storage")
@pytest.mark.parametrize("kind", RESULTS)
def test_handles_parents_and_waits_get_the_result(returning, declare, kind):
    annotation, value = RESULTS[kind]
    group = enqueue_batch([returning(annotation, value).prepare()])
    seen = []

    @declare
    def merge(context: JobContext):
        seen.extend(context.parents)
        seen.append(context.wait_for_job("job", seen[0].id))
        seen.extend(context.wait_for_batch("batch", group.id))

    merge.using(after=[group]).enqueue()
    first, _merge = run_jobs()

    assert [reader.result == value for reader in (first, get_job(first.id), *seen)] == [True] * 5


RANKING = {"Middlemarch": 90, "Emma": [{"sold": 3, "id": 1}], "Kim": ({"b": 1, "a": 2},)}


@pytest.mark.usefixtures("storage")
@pytest.mark.parametrize("atomic", [False, True])
def test_every_reader_gets_the_keys_in_their_order(returning, declare, atomic):
    group = enqueue_batch([returning(Any, RANKING, atomic=atomic).prepare()])
    seen = []

    @declare
    def merge(context: JobContext):
        seen.extend(context.parents)
        seen.append(context.wait_for_job("job", seen[0].id))
        seen.extend(context.wait_for_batch("batch", group.id))

    merge.using(after=[group]).enqueue()
    first, _merge = run_jobs()

    readers = (first, get_job(first.id), *seen)
    assert [repr(reader.result) for reader in readers] == [repr(RANKING)] * 5


def test_the_column_keeps_the_plain_result_and_meta_only_an_order_that_differs(returning):
    in_order = finished(returning(Any, {"id": 1, "name": "{"}))
    ranked = finished(returning(Any, {"Middlemarch": 90, "Emma": 3}))

    assert CompletedJob.objects.get(pk=in_order.id).meta is None
    assert CompletedJob.objects.get(result__Emma=3).meta == {"result_order": "1,0"}
    assert list(ranked.result) == ["Middlemarch", "Emma"]


@pytest.mark.usefixtures("storage")
@pytest.mark.parametrize("kind", ["NUL", "text", "typed"])
def test_operators_see_a_result_with_nul(returning, admin_client, kind):
    job = finished(returning(*RESULTS[kind], atomic=True))

    page = admin_client.get(f"/admin/django_pgjobs/completedjob/{job.id}/change/", follow=True)
    for text in (page.content.decode(), show(job)):
        assert r"\u0000" in text or r"\x00" in text
        assert "\0" not in text
        assert WRAPPED_NOTICE not in text


@pytest.mark.parametrize("value", [r"\u0000", {"$unkept": WRAPPED_NOTICE + "1"}])
def test_a_result_that_only_looks_like_one_with_nul_is_stored_as_usual(returning, value):
    assert finished(returning(Any, value)).result == value
    assert CompletedJob.objects.get().result in (value, {"$dict": value})


def test_safe_text_with_nul_stays_safe(returning):
    safe, plain = finished(returning(Any, [SafeString("<b>\0"), "<b>\0"])).result

    assert safe == plain == "<b>\0"
    assert (type(safe), type(plain)) == (SafeString, str)


def test_an_argument_with_nul_is_still_refused(returning):
    assert finished(returning(Any, "\0")).result == "\0"

    with pytest.raises(InvalidPayload, match="NUL"):
        echo.enqueue("\0")


@pytest.mark.parametrize(("setting", "is_stored"), [(100, False), (2 * MAX_RESULT_BYTES, True)])
def test_a_higher_limit_for_arguments_raises_the_limit(returning, settings, setting, is_stored):
    settings.PGJOBS = {"MAX_PAYLOAD_BYTES": setting}
    value = "x" * (MAX_RESULT_BYTES - 1)

    assert finished(returning(Any, value)).status == "completed"
    assert (CompletedJob.objects.get().result == value) is is_stored


@pytest.mark.usefixtures("storage")
def test_an_erasure_finds_a_result_with_nul_and_its_copies(declare):
    @declare
    def scan(number):
        return f'page\0{["Ann O", "Bob O"][number]}"Neil\0'

    kept, purged, other = scan.enqueue(0), scan.enqueue(0), scan.enqueue(1)
    echo.using(after=[purged], delay=60).enqueue(1)
    run_jobs()
    purge([purged.id])

    erase(Person(text='Ann O"Neil'))

    with pytest.raises(ResultNotStored, match="erased"):
        _ = get_job(kept.id).result
    assert JobDependency.objects.get().result == ERASED_RESULT
    assert other.result == 'page\0Bob O"Neil\0'


def test_an_erasure_finds_the_field_of_an_object_with_nul(returning):
    job = finished(returning(list[Line], [Line(ANN, Size.LARGE), Line("\0", Size.LARGE)]))

    erase(Person(arguments={"name": ANN}))

    with pytest.raises(ResultNotStored, match="erased"):
        _ = get_job(job.id).result


def test_a_result_with_nul_is_encrypted_later(returning, settings):
    job = finished(returning(Any, "private\0"))
    settings.PGJOBS = ENCRYPTED

    call_command("pgjobs_encrypt", stdout=StringIO())

    assert "private" not in json.dumps(CompletedJob.objects.get().result)
    assert get_job(job.id).result == "private\0"


class TestWaitsWithoutRoom:
    @pytest.fixture
    def render(self, declare):
        @declare
        def render(size):
            return "x" * size

        return render

    def test_a_batch_that_is_too_large_keeps_its_statuses_and_small_results(
        self, declare, render, monkeypatch
    ):
        monkeypatch.setattr(waits, "MAX_OUTCOME_BYTES", 150_000)
        group = enqueue_batch([render.prepare(size) for size in (1, 100_000, 100_000)])
        seen = []

        @declare
        def publish(context: JobContext):
            seen.extend(context.wait_for_batch("rendered", group.id))

        finished(publish)

        assert [outcome.status for outcome in seen] == ["completed"] * 3
        assert seen[0].result == "x"
        with pytest.raises(ResultNotStored, match="get_job"):
            _ = seen[1].result
        assert len(get_job(seen[1].id).result) == 100_000

    def test_large_results_leave_room_for_later_steps(self, declare, render, monkeypatch):
        monkeypatch.setattr(waits, "_LARGE_RESULTS_UNTIL_BYTES", 150_000)
        pages = [render.enqueue(100_000) for _ in range(2)]
        seen = []

        @declare
        def publish(context: JobContext):
            seen.extend(context.wait_for_job(f"page {page.id}", page.id) for page in pages)

        finished(publish)

        assert len(seen[0].result) == 100_000
        with pytest.raises(ResultNotStored, match="no room"):
            _ = seen[1].result


def test_an_unstorable_result_still_releases_the_jobs_that_wait(returning):
    charge = returning(Any, object())
    shipment = echo.using(after=[charge.enqueue()]).enqueue("shipped")
    run_jobs()

    assert shipment.result == "shipped"

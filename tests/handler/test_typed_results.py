"""Models, dataclasses and enum members as results."""

from __future__ import annotations

import json
import pickle
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from io import StringIO
from typing import Annotated, Any
from uuid import uuid4

import pydantic
import pytest
from django.core.management import call_command
from django.db import connection

from django_pgjobs import enqueue_batch, get_job, get_jobs, operations
from django_pgjobs.arguments.payloads import decode_stored
from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.definitions.registry import registry
from django_pgjobs.exceptions import ResultNotStored
from django_pgjobs.models import CompletedJob
from django_pgjobs.store.gates.dependencies import keep_parents
from django_pgjobs.testing import advance, run_jobs
from tests.factories import server_now
from tests.handler.returned import DATA, LINE, Line, Plan, Size, finished, returning

__all__ = ["returning"]

pytestmark = pytest.mark.django_db


class Invoice(pydantic.BaseModel):
    total: Decimal


Email = pydantic.RootModel[str]
DAY = date(2026, 1, 1)


@pytest.mark.quick
@pytest.mark.parametrize("encrypt", [False, True])
def test_handles_parents_and_waits_get_the_object(returning, declare, settings, encrypt):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": encrypt}
    child = returning("Line", LINE)
    seen = []

    @declare
    def read(context, job_id, batch_id):
        seen.extend(context.parents)
        seen.append(context.wait_for_job("job", job_id))
        seen.extend(context.wait_for_batch("batch", batch_id))

    job = child.enqueue()
    batch = enqueue_batch([child.prepare()])
    read.using(after=[job, batch]).enqueue(job.id, batch.id)
    seen += [run_jobs()[0], job, get_jobs([job.id])[job.id]]

    assert [reader.result for reader in seen] == [LINE] * 7
    assert (LINE.name in str(CompletedJob.objects.get(pk=job.id).result)) is not encrypt


@pytest.mark.parametrize(
    ("annotation", "value", "data", "stored"),
    [
        (Invoice, Invoice(total="1.5"), {"total": Decimal("1.5")}, {"total": Decimal("1.5")}),
        (list[Line] | None, [LINE], [DATA], [DATA]),
        (tuple[Line, int], (LINE, 1), (DATA, 1), (DATA, 1)),
        (dict[date, Line], {DAY: LINE}, {DAY: DATA}, [[DAY, DATA]]),
        (dict[str, Line], {"$unkept": LINE}, {"$unkept": DATA}, {"$unkept": DATA}),
        (Size, Size.LARGE, "large", {"$value": "large"}),
        (dict[str, Line], {"$value": LINE}, {"$value": DATA}, {"$value": {"$value": DATA}}),
    ],
)
def test_a_process_without_the_code_gets_data(returning, annotation, value, data, stored):
    declared = returning(annotation, value)
    job = finished(declared)

    assert job.result == value
    registry.remove(declared.definition)
    assert get_job(job.id).result == data
    returning("Unimported")
    assert get_job(job.id).result == data
    assert decode_stored(CompletedJob.objects.get().result) == stored


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Line, DATA),
        (Size, "large"),
        (Plan, "other"),
        (tuple[Line], (DATA,)),
        (Line, {"$unkept": {"$unkept": DATA}}),
    ],
)
def test_a_plain_result_stays_plain(returning, annotation, value):
    assert finished(returning(annotation, value)).result == value


def test_a_choice_is_a_member(returning):
    assert finished(returning(Plan, Plan.FREE)).result is Plan.FREE
    assert CompletedJob.objects.get().result == "free"


@dataclass
class Payment:
    cents: int

    def __post_init__(self):
        self.key = uuid4().hex


def test_state_that_is_no_field_comes_back(returning):
    payment = Payment(5)

    assert finished(returning(Payment, payment)).result.key == payment.key
    assert decode_stored(CompletedJob.objects.get().result)["cents"] == 5
    assert finished(returning(list[Payment], [payment])).result[0].key == payment.key


class Doubled(pydantic.BaseModel):
    number: Annotated[int, pydantic.AfterValidator(lambda number: number * 2)]


def test_a_validator_does_not_change_a_result_again(returning):
    assert finished(returning(Doubled, Doubled(number=1))).result.number == 2


class Querying(pydantic.BaseModel):
    @pydantic.model_validator(mode="after")
    def fail(self):
        with connection.cursor() as cursor:
            cursor.execute("SELECT 1 / 0")


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (Any, LINE),
        (Invoice, LINE),
        (Line, Line("a" * 1_100_000, Size.LARGE)),
        (Querying, Querying.model_construct()),
    ],
)
def test_an_object_that_cannot_be_stored_fails_no_job(returning, annotation, value):
    job = finished(returning(annotation, value, atomic=True))

    assert job.status == "completed"
    with pytest.raises(ResultNotStored):
        _ = job.result


def test_a_changed_class_affects_only_readers_of_the_result(returning, declare):
    job = finished(returning(Line, LINE))
    returning(Invoice)
    readers = [job]

    @declare
    def read(context):
        readers.extend(pickle.loads(pickle.dumps(context.parents)))  # noqa: S301

    finished(read.using(after=job))

    assert [reader.status for reader in readers] == ["completed"] * 2
    for reader in readers:
        with pytest.raises(ResultNotStored, match="no longer fits") as raised:
            _ = reader.result
        assert raised.value.data == DATA


@pytest.mark.parametrize(("value", "data"), [(LINE, DATA), (Email(LINE.name), LINE.name)])
def test_operators_can_see_and_erase_the_data(returning, value, data):
    job = finished(returning(type(value), value))
    out = StringIO()
    call_command("pgjobs_show", job.id, "--json", stdout=out)
    operations.erase(operations.Person(text=LINE.name))

    assert json.loads(out.getvalue())["result"] == data
    assert LINE.name not in str(CompletedJob.objects.get().result)


@pytest.mark.parametrize("cause", ["purge", "retention"])
def test_a_parent_that_has_left_the_history_is_still_rebuilt(returning, declare, cause):
    @declare
    def read(context) -> Line:
        return context.parents[0].result

    parent = returning(Line, LINE).enqueue()
    child = read.using(after=parent, delay=60).enqueue()
    run_jobs()
    if cause == "purge":
        operations.purge([parent.id])
    else:
        keep_parents(connection, starts_at=None, ends_at=server_now())
        with connection.cursor() as cursor:
            cursor.execute("DELETE FROM jobs_completed")
    assert not CompletedJob.objects.exists()
    advance(60)
    run_jobs()

    assert child.result == LINE

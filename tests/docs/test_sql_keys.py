"""The SQL in the guide builds the same keys as Python."""

from __future__ import annotations

import json
import re
from uuid import UUID

import pytest
from django.db import connection

from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import run_jobs
from tests.app.jobs import echo
from tests.docs.blocks import DOCS, blocks_of, rows

pytestmark = pytest.mark.django_db

PAGE = DOCS / "guide" / "sql.md"
FUNCTION, EXAMPLE = [block.code for block in blocks_of(PAGE) if "job_key(" in block.code]

VALUES = [
    *(0, 7, -7, 10**30, True, False, None, UUID(int=0xABC)),
    *("0", "7", "007", "-7", "7.0", "7\n", " 7", "\u0667", "9" * 19, "9" * 20),
    *("", "abc", "null", "true", "a,b", "Zoë 😀", "\"'\\/\b\f\n\r\t\x01\x1f\x7f\u2028"),
    # Around the lengths at which the whole key, and then the values, are hashed.
    *("x" * length for length in range(180, 202)),
    *("é" * length for length in range(90, 102)),
]


def select(statement, *parameters):
    with connection.cursor() as cursor:
        cursor.execute(statement, parameters or None)
        return cursor.fetchone()[0]


@pytest.fixture(autouse=True)
def function(db):
    with connection.cursor() as cursor:
        cursor.execute(FUNCTION)


@pytest.fixture
def redeem(declare):
    """Return a function that declares the job of the example, with keys from these arguments."""

    def redeem(*names):
        @declare(name="shop.jobs.redeem", unique_by=names, group_by=names)
        def handler(**arguments): ...

        return handler

    return redeem


@pytest.mark.slow
@pytest.mark.parametrize("names", [["code"], ["shop", "code"], ["code", "shop", "absent"]])
def test_the_function_builds_the_keys_of_python(redeem, names):
    declared = redeem(*names)

    for value in VALUES:
        job = ActiveJob.objects.get(pk=declared.enqueue(shop=7, code=value).id)
        plain = json.dumps({"shop": 7, "code": value}, default=str)
        for arguments in (plain, json.dumps(job.payload)):
            key = select("SELECT job_key(%s::jsonb, VARIADIC %s::text[])", arguments, names)
            assert key == job.idempotency_key == job.group_key, value


def test_the_example_finds_the_job_that_python_enqueued(redeem):
    job = redeem("shop", "code").enqueue(shop=7, code="abc")

    assert select(EXAMPLE) == job.id


def test_the_table_has_the_keys_of_the_function():
    table = rows(PAGE.read_text(encoding="utf-8").split("### Keys in SQL")[1].split("```")[0])
    del table["Arguments"]

    assert table
    for calls, key in table.values():
        for call in calls.split("` or `"):
            arguments = {
                name: json.loads(text) for name, text in re.findall(r"(\w+)=([^,]+)", call)
            }
            statement = "SELECT job_key(%s::jsonb, VARIADIC %s::text[])"
            assert select(statement, json.dumps(arguments), list(arguments)) == key


def test_an_object_that_looks_like_a_typed_value_can_be_wrapped():
    (wrapped,) = re.findall(r'`(\{"\$dict".*?)`', PAGE.read_text(encoding="utf-8"))
    select("SELECT pgjobs_enqueue(%s, %s::jsonb)", echo.name, f'{{"value": {wrapped}}}')

    assert [run.result for run in run_jobs()] == [{"$ref": "#/x"}]

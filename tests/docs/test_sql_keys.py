"""The SQL in the guide builds the same keys as Python."""

from __future__ import annotations

import json
import re

import pytest
from django.db import connection

from django_pgjobs.testing import run_jobs
from tests.app.jobs import echo
from tests.docs.blocks import DOCS, blocks_of, rows

pytestmark = pytest.mark.django_db

PAGE = DOCS / "guide" / "sql.md"
(EXAMPLE,) = [block.code for block in blocks_of(PAGE) if "pgjobs_key(" in block.code]


def select(statement, *parameters):
    with connection.cursor() as cursor:
        cursor.execute(statement, parameters or None)
        return cursor.fetchone()[0]


def test_the_example_finds_the_job_that_python_enqueued(declare):
    @declare(name="shop.jobs.redeem", unique_by=["shop", "code"])
    def redeem(**arguments): ...

    job = redeem.enqueue(shop=7, code="abc")

    assert select(EXAMPLE) == job.id


def test_the_table_has_the_keys_of_the_function():
    table = rows(PAGE.read_text(encoding="utf-8").split("## Keys in SQL")[1].split("```")[0])
    del table["Arguments"]

    assert table
    for calls, key in table.values():
        for call in calls.split("` or `"):
            arguments = {
                name: json.loads(text) for name, text in re.findall(r"(\w+)=([^,]+)", call)
            }
            statement = "SELECT pgjobs_key(%s::jsonb, VARIADIC %s::text[])"
            assert select(statement, json.dumps(arguments), list(arguments)) == key


def test_an_object_that_looks_like_a_typed_value_can_be_wrapped():
    (wrapped,) = re.findall(r'`(\{"\$dict".*?)`', PAGE.read_text(encoding="utf-8"))
    select("SELECT pgjobs_enqueue(%s, %s::jsonb)", echo.name, f'{{"value": {wrapped}}}')

    assert [run.result for run in run_jobs()] == [{"$ref": "#/x"}]

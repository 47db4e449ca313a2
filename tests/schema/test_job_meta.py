"""One module names the keys of a job's meta, and reads its text."""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path

import pytest

import django_pgjobs
from django_pgjobs import JobContext
from django_pgjobs.handler.free_retries import next_free_retry
from django_pgjobs.schema import job_meta
from django_pgjobs.schema.job_meta import ClaimedMeta, read_meta_entry
from django_pgjobs.testing import run_jobs

PACKAGE = Path(django_pgjobs.__file__).parent


def lines_of(pattern):
    for path in PACKAGE.rglob(pattern):
        if "migrations" not in path.parts and path.name != "job_meta.py":
            yield from path.read_text(encoding="utf-8").splitlines()


def count_parses(step):
    """Return how often ``step`` parses a meta."""
    calls = []

    def note(frame, event, argument):
        if event == "call" and frame.f_code is json.loads.__code__:
            calls.append(isinstance(frame.f_locals["s"], ClaimedMeta))

    sys.setprofile(note)
    try:
        step()
    finally:
        sys.setprofile(None)
    return sum(calls)


def test_every_key_that_a_statement_reads_is_named():
    named = {value for name, value in vars(job_meta).items() if name.isupper()}
    key = re.compile(r"meta (?:->>?|\?|-|#>>?|#-) '\{?(\w+)")

    used = {found for line in lines_of("*.sql") for found in key.findall(line)}

    assert len(used) > 15
    assert used <= named


def test_no_other_module_parses_or_searches_the_text():
    reading = re.compile(r"""json\.loads\([\w.]*meta\b|'"\w+"' (not )?in [\w.]*meta\b""")

    assert [line for line in lines_of("*.py") if reading.search(line)] == []


@pytest.mark.django_db
@pytest.mark.parametrize(("reads", "parses"), [(True, 1), (False, 0)])
def test_a_claimed_jobs_meta_is_parsed_once_and_on_demand(declare, reads, parses):
    seen = []

    @declare(name="tests.reader")
    def reader(context: JobContext):
        seen.append((context.meta, context.meta, context.batch) if reads else None)

    # Admission parses a meta that mentions a batch, which may have been cancelled.
    reader.using(meta={"batch": 1} if reads else {"region": 1}).enqueue()

    assert count_parses(run_jobs) == parses
    assert seen == [({"batch": 1}, {"batch": 1}, None) if reads else None]


def test_a_reader_cannot_change_what_the_next_one_reads():
    meta = ClaimedMeta('{"data": {"ids": [1]}, "tags": ["a"], "outages": {"locked": 1}}')
    context = JobContext(id=1, name="n", _meta=meta)

    context.meta["ids"].append(2)
    context.claimed_meta["tags"].clear()
    next_free_retry(context, "locked")

    assert job_meta.read_meta(meta) == json.loads(meta)


@pytest.mark.parametrize("meta", [None, '["tags"]', '{"data": {"tags": 1}}'])
def test_only_a_key_at_the_top_is_an_entry(meta):
    assert read_meta_entry(meta, "tags", "none") == "none"

"""The statements of live output keep each job's text apart, and in order."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store.finish import output
from tests.factories import WORKER, running_job
from tests.store import rows
from tests.store.rows import OTHER, select

pytestmark = pytest.mark.django_db


def add_text(job_id, text, **values):
    defaults = {"tenant_id": 0, "claim": 1, "number": 1, "step": 1}
    defaults |= {"in_step": True, "is_closed": False, "is_cut": False}
    rows.insert("pgjobs_output", job_id=job_id, text=text, **defaults | values)


def test_a_retry_keeps_only_the_text_of_its_own_finished_steps():
    rows.add_step(1, kind="step", result="1")
    add_text(1, "a")
    add_text(1, "b", number=2)
    add_text(2, "unfinished")

    found = output.read_output(connection, [(1, 2, None), (2, 2, None)])

    assert [[piece.text for piece in pieces] for pieces in found] == [["a", "b"], []]


def test_a_job_discards_only_its_own_earlier_text():
    job = running_job()
    add_text(job.id, "earlier")
    add_text(job.id, "later", number=3)
    add_text(job.id, "marker", number=2)
    add_text(job.id, "outside", claim=0, in_step=False)
    add_text(job.id, "previous step", claim=0, number=2, step=0)
    add_text(job.id, "earlier attempt", claim=0, number=9)
    add_text(OTHER, "other")
    flags = {"in_step": True, "is_closed": False, "is_cut": False, "is_discard": True}
    piece = output.NewPiece(job.id, job.fence_token, number=2, step=1, text="", **flags)

    output.discard_output(connection, [piece], worker_id=WORKER)

    assert select("text", "pgjobs_output") == [
        "later",
        "marker",
        "other",
        "outside",
        "previous step",
    ]


def test_a_search_joins_the_pieces_of_the_given_jobs_in_order():
    add_text(1, "a")
    add_text(1, "l", number=2)
    add_text(1, "i", number=3, in_step=False)
    add_text(1, "c", number=4, step=2)
    add_text(1, "e", claim=2)
    add_text(2, "alice")

    assert output.search_output(connection, [1], ["Bob", "Alice"]) == [1]


def test_a_repeated_write_stores_one_row_with_the_jobs_tenant_and_claim():
    job = running_job(tenant_id=7, claims=3)
    flags = {"in_step": False, "is_closed": False, "is_cut": False, "plain_length": 0}
    piece = output.NewPiece(job.id, job.fence_token, number=1, step=0, text="sealed", **flags)

    for _ in range(2):
        output.append_output(connection, [piece], worker_id=WORKER)

    assert select("tenant_id, claim", "pgjobs_output") == [(7, 3)]
    assert output.read_output(connection, [(job.id, 3, None)])[0][0].is_encrypted


def test_an_attempt_inherits_the_plain_size_and_the_sections_of_the_kept_text():
    job = running_job(claims=2)
    rows.add_step(job.id, kind="step", result="1")
    add_text(job.id, "éé", step=0, in_step=False, is_closed=True)
    add_text(job.id, "sealed", number=2, plain_length=10, is_cut=True)
    add_text(job.id, "unfinished", number=3, in_step=False)

    kept = output.resume_output(connection, [(job.id, job.fence_token)], worker_id=WORKER)

    assert kept == [output.KeptOutput(job.fence_token, size=13, closed=[0])]


def test_each_of_many_readers_gets_the_text_of_its_own_job():
    for job_id in (0, 99, 100):
        add_text(job_id, str(job_id))

    found = output.read_output(connection, [(job_id, 1, 0) for job_id in range(101)])

    texts = [(reader, piece.text) for reader, pieces in enumerate(found) for piece in pieces]
    assert texts == [(0, "0"), (99, "99"), (100, "100")]

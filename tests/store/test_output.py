"""The statements of live output keep each job's text apart, and in order."""

from __future__ import annotations

import pytest
from django.db import connection

from django_pgjobs.store import output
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
    add_text(OTHER, "other")
    flags = {"in_step": True, "is_closed": False, "is_cut": False, "is_discard": True}
    piece = output.NewPiece(job.id, job.fence_token, number=2, step=1, text="", **flags)

    output.discard_output(connection, [piece], worker_id=WORKER)

    assert select("text", "pgjobs_output") == ["later", "other"]


def test_a_search_joins_the_pieces_of_the_given_jobs_in_order():
    add_text(1, "a")
    add_text(1, "l", number=2)
    add_text(1, "i", number=3, in_step=False)
    add_text(1, "c", number=4, step=2)
    add_text(1, "e", claim=2)
    add_text(2, "alice")

    assert output.search_output(connection, [1], ["Alice"]) == [1]

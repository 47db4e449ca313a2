"""A page with the template tags outlasts an outage of the job's shard."""

from __future__ import annotations

from django.template import Context

from django_pgjobs import views
from tests.output.watching import TAGS

from .conftest import down
from .jobs import where


def test_the_tags_poll_for_a_job_whose_shard_is_down(shards):
    job = where.enqueue()

    with down("home"):
        page = TAGS.render(Context({"job": job.id}))

    assert "/jobs/output/" in page
    assert "/jobs/progress/" in page


def test_a_stream_asks_the_browser_to_come_back(shards, rf):
    job = where.enqueue()

    with down("home"):
        assert b"".join(views.output_stream(rf.get("/"), job)) == b"retry: 1000\n\n"

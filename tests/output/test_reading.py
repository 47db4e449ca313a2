"""Followers, the template tag, and who may see output."""

from __future__ import annotations

import asyncio
import threading
from datetime import timedelta

import pytest
from asgiref.sync import ThreadSensitiveContext, async_to_sync
from django.db import connection as django_connection
from django.db.transaction import TransactionManagementError
from django.template import Context, Template

from django_pgjobs import Batch, aget_job, get_job, operations
from django_pgjobs.exceptions import JobNotFound
from django_pgjobs.models.internal import OutputPiece
from django_pgjobs.operations import Person
from django_pgjobs.store.finish.output import read_output
from django_pgjobs.testing import run_jobs
from django_pgjobs.views import output_url, progress_url
from tests.admin.conftest import client_of, operator, url, viewer  # noqa: F401 - fixtures
from tests.fixtures.workers import PATIENCE, wait_until

from .jobs import says

pytestmark = pytest.mark.django_db

TAG = Template("{% load pgjobs %}{% job_output job %}")


@pytest.fixture
def finished():
    job = says.enqueue(words=["<b>Ja", "ne Doe"])
    run_jobs()
    return job


def test_a_url_serves_the_text_after_a_position(client, finished):
    first = client.get(output_url(finished)).json()
    second = client.get(output_url(finished.id), {"after": first["position"]}).json()

    assert (first["text"], first["is_finished"]) == ("<b>Jane Doe", True)
    assert second == first | {"text": ""}


def test_an_unknown_position_starts_over(finished):
    for position in ("null", "9" * 30 + "-0-0-0", "7-0-2-0", "\0"):
        output = finished.read_output(position)
        assert (output.text, output.is_restart) == ("<b>Jane Doe", True)
    with pytest.raises(TypeError, match="int"):
        finished.read_output(3)


def test_only_a_current_output_url_shows_it(client, finished):
    progress = progress_url(finished)

    assert "Doe" not in client.get(progress).text
    assert client.get(progress.replace("progress", "output")).status_code == 404
    assert client.get(output_url(finished, expires=timedelta(0))).status_code == 410
    with pytest.raises(TypeError, match="batch"):
        output_url(Batch(finished.id))


def test_the_tag_shows_text_and_polls_only_for_an_unfinished_job(finished):
    done = TAG.render(Context({"job": finished}))

    assert "&lt;b&gt;Jane Doe" in done
    assert 'data-status="completed"' in done
    assert "src=" not in done
    assert "output.js" in TAG.render(Context({"job": says.enqueue(words=[]).id}))
    assert not any(TAG.render(Context({"job": job})).strip() for job in (None, "", 10**15))


def test_an_async_view_can_render_the_tag(finished):
    async def view():
        return TAG.render(Context({"job": finished}))

    assert 'position=""' in async_to_sync(view)()


def test_the_admin_shows_it_with_the_permission_for_results(finished, viewer, operator):  # noqa: F811
    page = url("completedjob", "change", finished.id)

    assert "&lt;b&gt;Jane Doe" in operator.get(page).text
    assert "Doe" not in viewer.get(page).text


def test_the_admin_shows_the_latest_state_of_a_progress_bar(operator):  # noqa: F811
    job = says.enqueue(words=["a,b\r\n", "\r 10%", "\r100%\n", "1 of 3\r", "2 of 3\r"])
    run_jobs()

    page = operator.get(url("completedjob", "change", job.id))

    assert "<pre>a,b\n100%\n2 of 3</pre>" in page.text


def test_erasure_finds_a_name_that_is_split_between_rows(finished):
    other = says.enqueue(words=["Joe"])
    run_jobs()

    operations.erase(Person(text="jane doe"))

    assert [piece.job_id for piece in OutputPiece.objects.all()] == [other.id]


def test_erasure_ignores_the_case_of_an_accented_letter(db):
    says.enqueue(words=["Änne ", "Doe"])
    other = says.enqueue(words=["Anne ", "Doe"])
    run_jobs()

    operations.erase(Person(text="änne doe"))

    assert {piece.job_id for piece in OutputPiece.objects.all()} == {other.id}


def test_inside_a_transaction_only_a_finished_job_can_be_followed(finished):
    async def follow(job):
        return [str(output) async for output in job.afollow_output()]

    assert async_to_sync(follow)(finished) == ["<b>Jane Doe"]
    with pytest.raises(TransactionManagementError):
        async_to_sync(follow)(says.enqueue(words=[]))


def test_following_ends_at_the_timeout_or_with_a_fresh_status(tables):
    job = get_job(says.enqueue(words=["a"]).id)
    assert [output.is_finished for output in job.follow_output(timeout=0.2)] == [False]
    assert job.status == "pending"

    run_jobs()

    assert [(output.text, job.status) for output in job.follow_output()] == [("a", "completed")]


def test_a_follower_outlasts_a_lost_connection(connection):
    stream = says.enqueue(words=["a"]).follow_output()
    next(stream)
    run_jobs()

    pid = django_connection.connection.info.backend_pid
    connection.execute("SELECT pg_terminate_backend(%s, 60000)", [pid])

    assert "".join(map(str, stream)) == "a"


def test_waiting_requests_share_one_connection_and_outlast_its_loss(connection, background):
    *jobs, purged = (says.enqueue(words=[word]) for word in "abcdef")
    sessions = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()"
    sessions += " AND backend_type = 'client backend' AND backend_start > %s"
    since, waiting = connection.execute("SELECT now()").fetchone(), set()

    async def request(job):
        async with ThreadSensitiveContext():
            text = ""
            try:
                async for output in (await aget_job(job.id)).afollow_output(timeout=PATIENCE):
                    waiting.add(job.id)
                    text += output.text
            except JobNotFound:
                return "gone"
            return text

    async def serve():
        return await asyncio.gather(*map(request, [*jobs, purged]))

    served = background(asyncio.run, serve())
    wait_until(lambda: len(waiting) > len(jobs), "all requests wait")
    wait_until(lambda: connection.execute(sessions, since).fetchone() == (1,), "one is left")
    connection.execute(sessions.replace("count(*)", "pg_terminate_backend(pid, 60000)"), since)
    operations.purge(purged)
    run_jobs()

    assert served.result(PATIENCE) == [*"abcde", "gone"]
    wait_until(lambda: "pgjobs-output" not in str(threading.enumerate()), "the poller ends")


def test_each_of_many_readers_gets_its_own_text(finished):
    other = says.enqueue(words=["other"])
    run_jobs()

    found = read_output(django_connection, [(finished.id, 1, 1)] * 150 + [(other.id, 1, None)])

    assert [piece.text for (piece,) in found] == ["ne Doe"] * 150 + ["other"]

"""Progress bars for users."""

from __future__ import annotations

from datetime import timedelta
from urllib.parse import quote

import pytest
from django.core import signing
from django.core.exceptions import ImproperlyConfigured
from django.template import Context, Template

from django_pgjobs import Batch, enqueue_batch, get_job
from django_pgjobs.testing import run_jobs
from django_pgjobs.views import ShownProgress, progress_shown, progress_url
from tests import factories
from tests.app import jobs, tasks

pytestmark = [pytest.mark.quick, pytest.mark.django_db]

JSON = {"accept": "application/json"}


def rendered(job, **context):
    return Template("{% load pgjobs %}{% job_progress job %}").render(
        Context({"job": job, **context})
    )


@pytest.fixture
def running():
    """Return the handle of a job that has done a third of its work."""
    row = factories.running_job(progress={"current": 1, "total": 3, "message": "<b>pages</b>"})
    return get_job(row.id)


def test_a_script_reads_json(client, running):
    response = client.get(progress_url(running), headers=JSON)

    assert response.json() == {
        "state": "running",
        "percent": 33,
        "current": 1,
        "total": 3,
        "message": "<b>pages</b>",
        "is_cancelled": False,
    }
    assert "no-store" in response["Cache-Control"]


def test_a_browser_gets_a_bar_that_refreshes_itself(client, running):
    url = progress_url(running)

    response = client.get(url)

    page = response.content.decode()
    assert '<progress max="100" value="33"' in page
    assert "1/3 &lt;b&gt;pages&lt;/b&gt;" in page
    assert f'data-hx-get="{url}"' in page
    assert response["Refresh"] == "3"
    assert "HX-Refresh" not in response


def test_the_final_bar_reloads_the_page(client):
    job = jobs.add.enqueue(1)
    url = progress_url(job)
    assert client.get(url, headers=JSON).json()["state"] == "waiting"

    run_jobs()
    response = client.get(url)

    assert response["HX-Refresh"] == "true"
    assert "Refresh" not in response
    assert "hx-get" not in response.content.decode()


def test_a_failure_shows_no_reason(client):
    job = jobs.cancel.enqueue("The customer owes us money.")
    run_jobs()

    page = client.get(progress_url(job)).content.decode()

    assert 'data-state="failed"' in page
    assert "money" not in page


@pytest.mark.parametrize("is_batch", [False, True])
@pytest.mark.parametrize("status", ["dead", "cancelled"])
def test_a_cancellation_is_told_from_a_failure(client, status, is_batch):
    batch = factories.JobBatchFactory()
    job = getattr(factories, f"{status}_job")(batch_id=batch.id)
    url = progress_url(Batch(batch.id) if is_batch else job.id)

    shown = client.get(url, headers=JSON).json()

    assert (shown["state"], shown["is_cancelled"]) == ("failed", status == "cancelled")
    assert ("Cancelled" in client.get(url).text) == (status == "cancelled")


def test_a_batch_shows_how_many_of_its_jobs_have_finished(client):
    batch = enqueue_batch([jobs.noop.prepare(), jobs.cancel.prepare()])
    factories.completed_job(batch_id=batch.id)
    shown = client.get(progress_url(batch), headers=JSON).json()
    assert (shown["state"], shown["percent"], shown["current"], shown["total"]) == (
        "running",
        33,
        1,
        3,
    )

    run_jobs()

    assert client.get(progress_url(Batch(batch.id)), headers=JSON).json()["state"] == "failed"


def test_cancelled_jobs_do_not_advance_the_bar_of_a_batch():
    batch = enqueue_batch([jobs.noop.prepare()])
    for make in (factories.completed_job, factories.dead_job, factories.cancelled_job):
        make(batch_id=batch.id)

    assert progress_shown(batch) == ShownProgress("running", 50, 2, 4)
    batch.cancel()
    assert progress_shown(batch) == ShownProgress("failed", 50, 2, 4)


def test_a_deleted_batch_has_a_final_bar(client):
    batch = Batch(2**62)

    assert batch.progress().total == 0
    assert 'data-state="done"' in rendered(batch)
    assert client.get(progress_url(batch))["HX-Refresh"] == "true"


def test_a_url_cannot_be_guessed_or_changed(client, running):
    url = progress_url(running)
    forged = quote(signing.dumps([False, running.id, 3600], salt="another"), safe=":")

    assert client.get(url.replace("/progress/", "/progress/x")).status_code == 404
    assert client.get(f"/jobs/progress/{running.id}/").status_code == 404
    assert client.get(f"/jobs/progress/{forged}/").status_code == 404


def test_a_url_expires(client, running):
    url = progress_url(running, expires=timedelta(seconds=-1))

    assert client.get(url).status_code == 410


def test_a_deleted_job_shows_nothing(client, running):
    url = progress_url(2**62)

    assert client.get(url).status_code == 404
    assert rendered(2**62).strip() == ""


def test_the_tag_shows_a_bar_that_moves_with_and_without_scripts(running, rf):
    page = rendered(running, request=rf.get("/"))

    assert '<progress max="100" value="33"' in page
    assert '<meta http-equiv="refresh" content="3"></noscript>' in page
    assert '<script defer src="/static/pgjobs/progress.js"></script>' in page
    assert 'nonce="abc"' in rendered(running.id, csp_nonce="abc")


def test_the_tag_stops_when_the_work_has_finished():
    job = jobs.noop.enqueue()
    run_jobs()

    page = rendered(job)

    assert 'data-state="done"' in page
    assert "refresh" not in page
    assert "script" not in page


def test_a_missing_urlconf_entry_is_explained(settings, running):
    settings.ROOT_URLCONF = "django.contrib.auth.urls"

    with pytest.raises(ImproperlyConfigured, match=r"include\('django_pgjobs.urls'\)"):
        progress_url(running)


@pytest.mark.parametrize("batch_id", [2**63, "x"])
def test_a_batch_that_cannot_exist_is_empty(batch_id):
    assert Batch(batch_id).progress().total == 0


def test_an_id_may_be_a_string_like_a_task_id(client, running):
    text = str(running.id)

    assert get_job(text) == running
    assert "<progress" in rendered(text)
    assert client.get(progress_url(text)).status_code == 200


@pytest.mark.parametrize("missing", [None, "", "seven"])
def test_there_is_no_bar_without_a_job(missing):
    assert not rendered(missing).strip()


def test_the_bar_of_a_task_finishes():
    result = tasks.echo.enqueue()
    run_jobs()

    assert 'data-state="done"' in rendered(result)

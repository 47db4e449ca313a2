"""The page of a job with huge arguments has an ordinary size."""

from __future__ import annotations

import pytest

from tests import factories
from tests.admin.conftest import url

pytestmark = pytest.mark.django_db


def page_of(client, payload):
    job = factories.dead_job(job_name="tests.noop", payload=payload)
    return client.get(url("completedjob", "change", job.pk))


def test_a_huge_argument_shows_its_start_and_its_length(operator):
    page = page_of(operator, {"number": 88412, "report": "Dear all" + "<" * 199_992})

    assert len(page.content) < 50_000
    assert all(text in page.text for text in ("88412", "Dear all", "200,000 characters"))
    assert f'href="{url("completedjob", "act-clone", page.context["job"].pk)}"' in page.text


def test_so_many_arguments_that_they_are_huge_together_are_cut(operator):
    page = page_of(operator, {f"column_{number}": "value" for number in range(5_000)})

    assert len(page.content) < 50_000
    assert "too long for this page" in page.text


def test_an_argument_within_the_default_limit_is_shown_whole(operator):
    report = "word " * 12_000 + "the end"

    page = page_of(operator, {"number": report})

    assert f"<code>{report}</code>" in page.text
    assert "Enqueue the clone" in page.text
    assert "too long for this page" not in page.text

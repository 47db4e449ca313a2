"""Write a job's output, and see it as a reader does."""

from __future__ import annotations

from django.template import Template

from django_pgjobs.testing import advance, run_jobs
from tests.app.jobs import Broken

TAGS = Template("{% load pgjobs %}{% job_output job %}{% job_progress job %}")


def watch(job):
    """Run a job to its end. Return what a reader gets after each run; "^" marks a restart."""
    seen, output = [], job.read_output()
    while not output.is_finished:
        run_jobs(raise_errors=False)
        output = job.read_output(output.position)
        seen.append("^" * output.is_restart + output.text)
        advance("1 hour")
    assert job.read_output().text == "".join(seen).rpartition("^")[2]
    assert job.read_output(output.position).text == ""
    return seen


def say(context, text, *, fails=False):
    context.write(text)
    if fails:
        raise Broken

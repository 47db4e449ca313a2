"""What a web process can do with a job's handle, without access to its arguments."""

from __future__ import annotations

from weakref import WeakKeyDictionary

import pytest
from django.db import ProgrammingError, connection, transaction

from django_pgjobs import get_job
from django_pgjobs.models import JobAttempt
from django_pgjobs.producer.guards import privileges
from django_pgjobs.testing import run_jobs
from django_pgjobs.views import progress_shown
from tests import factories
from tests.output.jobs import says
from tests.security.roles import OUTPUT, create_role

pytestmark = pytest.mark.django_db

#: As in docs/operate/security.md.
DETAILS = """
GRANT SELECT (progress, generation) ON jobs_active TO shop_web;
GRANT SELECT (result, error_class, error_message) ON jobs_completed TO shop_web;
GRANT SELECT (fence_token, job_id, generation, claim, error_class, error_message)
    ON job_attempts TO shop_web;
"""


@pytest.fixture
def become_producer(db, monkeypatch):
    # The connection outlives the role.
    monkeypatch.setattr(privileges, "_readers", WeakKeyDictionary())
    with connection.cursor() as cursor:
        name = create_role(cursor, "producer")
        switch = f"SET LOCAL ROLE {name}; SET LOCAL app.tenant_id = 7"
        yield lambda grants="": cursor.execute(grants.replace("shop_web", name) + switch)
        cursor.execute("RESET ROLE")


def test_it_can_find_a_job_and_send_it_a_message(become_producer):
    waiting, dead = factories.pending_job(tenant_id=7), factories.dead_job(tenant_id=7)
    become_producer()

    assert get_job(waiting.id).send("decision", "yes")
    job = get_job(dead.id)
    assert (job.name, job.tenant_id, job.status) == (dead.job_name, 7, "dead")
    assert job.wait(0)
    for detail in ("result", "error", "progress", "arguments"):
        with pytest.raises(ProgrammingError, match="permission denied"), transaction.atomic():
            getattr(job, detail)


def test_the_grants_for_details_do_not_reveal_arguments(become_producer):
    failed, running = factories.failed_job(tenant_id=7), factories.running_job(tenant_id=7)
    JobAttempt.objects.update(error_class="builtins.OSError", error_message="timed out")
    completed = factories.completed_job(tenant_id=7, result=3)
    become_producer(DETAILS)

    assert get_job(failed.id).error == "timed out"
    assert get_job(completed.id).result == 3
    assert progress_shown(get_job(running.id))
    with pytest.raises(ProgrammingError), transaction.atomic():
        running.refresh_from_db(fields=["payload"])


def test_it_reads_output_only_with_further_grants(become_producer):
    job = says.using(tenant=7).enqueue(words=["secret"])
    run_jobs()

    with transaction.atomic():
        become_producer()
        with pytest.raises(ProgrammingError, match="permission"):
            job.read_output()
    become_producer(OUTPUT)

    assert job.read_output().text == "secret"

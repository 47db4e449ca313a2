"""An email can be cloned as long as it has its content."""

from __future__ import annotations

import pytest

from django_pgjobs import operations
from django_pgjobs.definitions.privacy.encryption import upcast_arguments
from django_pgjobs.exceptions import OperationError
from django_pgjobs.mail import email_options
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.testing import run_jobs
from tests.mail.sending import ANN, attempt, recipients, send


def offers_clone(client, job):
    page = client.get(f"/admin/django_pgjobs/completedjob/{job.id}/change/", follow=True)
    assert page.status_code == 200
    return "Clone with different arguments" in page.content.decode()


@pytest.mark.parametrize("bulk", [False, True])
def test_cloning_a_sent_email_is_refused(server, admin_client, bulk):
    with email_options(bulk=bulk):
        send()
    run_jobs()
    sent = CompletedJob.objects.get()

    for arguments in (None, sent.payload):
        with pytest.raises(OperationError, match=f"{sent.id} .*content was deleted"):
            operations.clone(sent.id, arguments)
    assert not ActiveJob.objects.exists()
    assert not offers_clone(admin_client, sent)


def test_a_clone_of_a_rejected_email_is_delivered(server, admin_client):
    server.replies["DATA"] = "552 Too large"
    send()
    assert attempt() == "dead"
    server.replies.clear()
    dead = CompletedJob.objects.get()

    assert offers_clone(admin_client, dead)
    operations.clone(dead.id)
    run_jobs()
    assert recipients(server) == [[ANN]]


def test_an_email_is_cloned_while_it_waits_or_with_its_content(server):
    send()
    original = ActiveJob.objects.get()
    arguments = upcast_arguments(original)

    operations.clone(original.id)
    run_jobs()
    operations.clone(original.id, arguments)
    run_jobs()

    assert recipients(server) == [[ANN]] * 3

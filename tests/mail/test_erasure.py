"""An erasure searches the content of mail that hasn't been sent."""

from __future__ import annotations

from email.mime.text import MIMEText

import pytest
from django.core.mail import EmailAlternative, EmailAttachment, EmailMultiAlternatives

from django_pgjobs.models import ActiveJob
from django_pgjobs.operations import Person, erase
from django_pgjobs.testing import run_jobs
from tests.mail.sending import ANN, BOB, recipients

pytestmark = [pytest.mark.quick, pytest.mark.usefixtures("server")]

NAME = "Zoë O'Neill"


def queue(to=ANN, **attributes):
    message = EmailMultiAlternatives(to=[to])
    vars(message).update(attributes)
    message.send()


def test_a_text_is_found_in_any_part(server):
    queue(subject=f"About {NAME}")
    queue(body=f"{'long ' * 3000}{NAME}")
    queue(alternatives=[EmailAlternative("<p>Zoë O&#x27;Neill</p>", "text/html")])
    queue(attachments=[EmailAttachment("a.csv", NAME.encode(), "application/octet-stream")])
    queue(attachments=[EmailAttachment(f"{NAME}.pdf", b"\0", "application/pdf")])
    queue(attachments=[MIMEText(NAME, _charset="iso-8859-1")])
    queue(merge_global_data={"name": NAME})
    queue(BOB, body="Zoë Miller")

    assert erase(Person(text=NAME)).jobs == 7

    run_jobs()
    assert recipients(server) == [[BOB]]


def test_an_argument_is_found_in_a_templates_data():
    queue(merge_global_data={"customer_id": 42})
    queue(merge_global_data={"customer_id": 43})

    assert erase(Person(arguments={"customer_id": 42})).jobs == 1


def test_binary_data_and_mime_headers_match_nothing_by_chance():
    queue(attachments=[EmailAttachment("a.png", b"\0 1042 \xff", "image/png")])

    assert erase(Person(text="1042")).jobs == erase(Person(text="MIME-Version")).jobs == 0


def test_damaged_content_is_reported():
    queue()
    job = ActiveJob.objects.get()
    ActiveJob.objects.update(payload=job.payload | {"content": "damaged"})

    assert erase(Person(text=NAME)).unreadable == [f"job {job.pk}"]

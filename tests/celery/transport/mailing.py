"""Imported by a worker whose tasks send mail and then retry."""

from __future__ import annotations

from django.core.mail import EmailMessage

from django_pgjobs.mail import EmailBackend

from .tasks import app


def send(subject):
    message = EmailMessage(subject, "Hello", "shop@example.com", ["ann@example.com"])
    EmailBackend().send_messages([message])


@app.task(bind=True, name="shop.welcome")
def welcome(self):
    """Get one mail further in each of three runs, and succeed in the fourth."""
    for number in range(min(self.request.retries + 1, 3)):
        send(f"Welcome {number}")
    if self.request.retries < 3:
        raise self.retry(exc=ConnectionError(), countdown=0)


@app.task(bind=True, name="shop.remind")
def remind(self):
    """Fail once, and then ask for another run on purpose."""
    send("Reminder")
    if self.request.retries < 2:
        raise self.retry(exc=None if self.request.retries else ConnectionError(), countdown=0)

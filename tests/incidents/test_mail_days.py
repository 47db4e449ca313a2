"""Bad days of a newsletter and a password reset, which go through our email backend."""

from __future__ import annotations

from datetime import timedelta

import pytest

from tests.incidents.judge import play

pytestmark = pytest.mark.exhaustive

RESET = "mail visitor@example.com"


def newsletter(readers):
    return [f"mail reader{number}@example.com" for number in range(readers)]


@pytest.mark.parametrize("mail", ["smtp", "api"], ids=["421", "429"])
@play()
def test_a_mail_server_throttles(day, mail):
    day.provider.capacity = 3
    day.provider.seconds = 1
    day.run("send_newsletter(40)")

    day.expect("mail", newsletter(40))
    day.resumes(within=timedelta(minutes=2))
    assert day.provider.refused


@play(mail="api")
def test_one_sender_is_refused(day):
    day.provider.refusals = {"@unverified": 403}
    day.run("send_newsletter(30, 'news@unverified.example.com')")
    day.passes(timedelta(seconds=10), skips=2)
    assert day.provider.refused

    day.run("reset_password()")
    day.expect("mail", [RESET])
    day.resumes(within=timedelta(seconds=20))

    day.provider.recover()
    day.expect("mail", newsletter(30))
    day.resumes(within=timedelta(minutes=15))


@pytest.mark.parametrize(("mail", "status"), [("api", 503), ("api", 401), ("smtp", 535)])
@play()
def test_mail_is_down_for_a_weekend(day, mail, status):
    day.provider.refusals = {"mail": status}
    day.run("send_newsletter(7); reset_password()")
    day.passes(timedelta(hours=62), skips=62)
    assert not day.provider.done

    day.provider.recover()
    day.expect("mail", [*newsletter(7), RESET])
    day.resumes(within=timedelta(hours=2))

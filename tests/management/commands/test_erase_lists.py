"""A heading, a title or a total in a list erases nobody, and a person's id still does."""

from __future__ import annotations

import io
import json
from datetime import date

import pytest
from django.core.mail import EmailMessage
from django.core.management import CommandError

from django_pgjobs.definitions.privacy.encryption import new_key
from django_pgjobs.mail import EmailBackend
from django_pgjobs.models import ActiveJob, CompletedJob
from django_pgjobs.testing import run_jobs
from tests.app.jobs import collect
from tests.mail.sending import QUEUE, use_backend
from tests.management.calls import answer

ANN = "ann@example.com"
PHONE = "+1 202 555 0143"
OTHERS = ["bob@example.com", "eve@example.com"]
NOTICE = "Dear subscriber, your total for December 2026 is due on 2026-12-31."


@pytest.fixture
def erase_list(db, settings, monkeypatch):
    settings.PGJOBS = {}
    collect.enqueue(to=ANN, name="Ann Lee", customer="C10421")

    def erase_list(text, *options):
        monkeypatch.setattr("sys.stdin", io.StringIO(text.replace("@", ANN)))
        return answer("pgjobs_erase", "--text=-", *options)["jobs"]

    return erase_list


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ("Subscriber\n@", 1),
        ('\ufeff"Subscriber";\r\n;\r\n"@";\r\n', 1),
        ("Email\n@\n\nTotal", 4),
        ("2026\n@", 1),
        ("December 2026\nEmail\n@", 1),
    ],
)
def test_a_line_that_selects_other_people_stops_until_it_is_confirmed(erase_list, text, line):
    for address in OTHERS:
        collect.enqueue(to=address, body=NOTICE)

    with pytest.raises(CommandError, match=f"--confirm-line {line}") as refusal:
        erase_list(text)

    assert "@" not in str(refusal.value)
    assert not CompletedJob.objects.exists()
    assert erase_list(text, f"--confirm-line={line}") == 3


@pytest.mark.parametrize(
    "enqueue",
    [
        lambda to: collect.enqueue(to=[f"Reader <{to}>"], via="shop@example.org", body=NOTICE),
        lambda to: collect.enqueue(body=json.dumps({"to": to, "text": NOTICE})),
        lambda to: collect.enqueue(bodies={to: NOTICE}),
        lambda to: collect.using(group=to).enqueue(body=NOTICE),
    ],
    ids=["recipient", "text", "dict key", "group"],
)
def test_addresses_count_in_encrypted_and_finished_jobs(erase_list, settings, enqueue):
    settings.PGJOBS = {"ENCRYPTION_KEYS": [new_key()], "ENCRYPT": True}
    enqueue(OTHERS[0])
    run_jobs()
    enqueue(OTHERS[1])

    with pytest.raises(CommandError, match=r"Line 1 .* several addresses"):
        erase_list("Subscriber\n@")


def test_two_headings_do_not_vouch_for_each_other(erase_list):
    collect.enqueue(to=OTHERS, body=NOTICE)

    with pytest.raises(CommandError, match=r"Line 1 .* Line 2 "):
        erase_list("December 2026\nSubscriber\n@")


def test_a_phone_number_passes_beside_senders_footers_and_copies(erase_list, settings):
    settings.DEFAULT_FROM_EMAIL = "Shop <shop@example.org>"
    collect.enqueue(to=ANN, cc=OTHERS, phone=PHONE)
    collect.enqueue(to="lee@example.net", phone=PHONE, from_email="billing@example.org")
    collect.enqueue(to="Lee@example.net", phone=PHONE, via="shop@example.org")
    collect.enqueue(to="lee@example.net", body=f"We call {PHONE}, or write to help@example.org")

    assert erase_list(f"{PHONE}\n@") == 5


def test_a_phone_number_in_other_peoples_jobs_stops_the_erasure(erase_list):
    for address in OTHERS:
        collect.enqueue(to=address, body=f"Call {PHONE}")

    with pytest.raises(CommandError, match=r"Line 1 .* several addresses"):
        erase_list(f"{PHONE}\n@")


def test_queued_mail_counts_for_its_recipient_alone(erase_list, settings):
    use_backend(settings, QUEUE)
    for sender in ("billing@example.org", "news@example.org"):
        message = EmailMessage("Hi", "Hi", sender, [f"{PHONE} <lee@example.net>"])
        EmailBackend(using="real").send_messages([message])

    assert erase_list(f"{PHONE}\n@") == 3


def test_a_line_passes_if_another_option_selects_its_jobs(erase_list):
    collect.using(tags=["customer:1"]).enqueue(to=OTHERS, invited_by="Ann Lee")

    assert erase_list("Ann Lee\n@", "--tag=customer:1") == 2


@pytest.mark.parametrize(
    "text",
    [
        "Subscriber\n@",
        "Subscriber\nC10421",
        "2026-12-31\nC10421",
        "2026\n@",
        "Phone1\n@",
        "2026\nC10421",
        "Q4-2026\nC10421",
    ],
)
def test_a_list_stops_at_any_line_that_adds_jobs(erase_list, text):
    collect.enqueue(user=7, body=NOTICE, subject="Phone1 in Q4-2026")

    with pytest.raises(CommandError, match="Line 1"):
        erase_list(text)

    assert erase_list(text, "--confirm-line=1") == 2


@pytest.mark.parametrize(
    "text",
    ["Kunde\nAnn Lee\n@\n+1 202 555 0143", "C10421\nDE89 3704 0044 0532", "Ann Lee\nBob Roe"],
)
def test_a_list_accepts_ids_idle_lines_and_names_alone(erase_list, text):
    collect.enqueue(name="Bob Roe", phone="+1 202 555 0143", iban="DE89 3704 0044 0532")

    assert erase_list(text) == 2


@pytest.mark.parametrize("number", ["100234.0", "4.91701E+11"])
def test_an_id_that_was_saved_as_a_decimal_stops_until_it_is_confirmed(erase_list, number):
    with pytest.raises(CommandError, match="--confirm-line 3"):
        erase_list(f"@\n10.0.0.0\n{number}")

    assert not CompletedJob.objects.exists()
    assert erase_list(f"@\n10.0.0.0\n{number}", "--confirm-line=3") == 1


def test_a_confirmed_line_is_not_skipped(erase_list):
    collect.enqueue(surname="Blank")

    assert erase_list("Blank\n@", "--confirm-line=1") == 2


@pytest.mark.parametrize("line", ["0", "2", "4", "Ann"])
def test_only_a_line_with_a_text_can_be_confirmed(erase_list, line):
    with pytest.raises(CommandError, match="--confirm-line"):
        erase_list("@\n\nAnn Lee", f"--confirm-line={line}")
    with pytest.raises(CommandError, match="--confirm-line"):
        answer("pgjobs_erase", text=ANN, confirm_line=line)

    assert ActiveJob.objects.exists()


def test_a_line_that_cannot_be_checked_cancels_nothing(connection, erase_list):
    collect.enqueue(to=OTHERS, body=NOTICE)
    # Schedules are searched last, when an erasure has already cancelled the waiting jobs.
    connection.execute("ALTER TABLE cron_schedules RENAME id TO hidden")
    try:
        with pytest.raises(CommandError):
            erase_list("Subscriber\n@")
    finally:
        connection.execute("ALTER TABLE cron_schedules RENAME hidden TO id")

    assert ActiveJob.objects.count() == 2


def test_a_name_and_an_id_are_two_values_even_with_a_space(erase_list):
    collect.enqueue(name="Roe, Bob")

    with pytest.raises(CommandError, match="several values"):
        erase_list("Ann Lee, 1042")
    assert erase_list("Roe, Bob") == 1


def test_an_argument_that_its_parameter_refuses_is_not_taken_for_text(db, declare):
    @declare
    def greet(born: date): ...

    greet.enqueue(date(1990, 4, 3))

    with pytest.raises(CommandError, match=r"born.*03/04/1990"):
        answer("pgjobs_erase", "--argument=born=03/04/1990")
    assert answer("pgjobs_erase", "--argument=born=1990-03-04")["jobs"] == 0
    assert answer("pgjobs_erase", "--argument=born=1990-04-03")["jobs"] == 1

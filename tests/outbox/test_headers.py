"""A webhook's content type and further headers."""

from __future__ import annotations

import pytest
from django.core.exceptions import ImproperlyConfigured

from django_pgjobs.models import ActiveJob, Breaker, JobAttempt
from django_pgjobs.monitoring.status.problems import Kind
from django_pgjobs.outbox.targets import get_target
from django_pgjobs.outbox.webhooks import Webhooks, find_credentials
from tests.outbox.webhooks import (
    configure,
    deliver,
    problems,
    receiver,
    send,
    start_receiver,
    wait,
)

__all__ = ["configure", "receiver", "start_receiver"]

pytestmark = pytest.mark.django_db

CLOUDEVENTS = "application/cloudevents+json; charset=utf-8"

#: By tenant.
TOKENS = {}


class PerCustomer(Webhooks):
    def headers_of(self, event):
        return {**super().headers_of(event), "Authorization": TOKENS[event.tenant_id]}


class WithOwnOptions(Webhooks):
    def __init__(self, name, *, headers, content_type, **options):
        super().__init__(name, **options)
        self.headers = self._headers = headers
        self.content_type = self._content_type = content_type


def sent(receiver, name):
    """Return each request's values of a header, in whatever case its name was sent."""
    return [
        [value for key, value in headers.items() if key.lower() == name]
        for headers, _ in receiver.requests
    ]


def test_the_default_content_type_is_that_of_cloudevents(configure, receiver):
    configure()

    deliver(receiver.url(200))

    assert sent(receiver, "content-type") == [[CLOUDEVENTS]]


def test_a_target_sends_its_content_type_and_headers(configure, receiver):
    configure(CONTENT_TYPE="application/json; charset=utf-8", HEADERS={"X-Version": "2"})

    deliver(receiver.url(200))

    assert sent(receiver, "content-type") == [["application/json; charset=utf-8"]]
    assert receiver.requests[0][0]["X-Version"] == "2"


@pytest.mark.parametrize(
    ("for_customers", "shares_host"), [(None, False), (None, True), (True, False)]
)
def test_a_credential_is_not_sent_to_a_customer_and_its_event_waits(
    configure, receiver, for_customers, shares_host, caplog
):
    headers = {"Authorization": "hunter2"}
    address = receiver.url(202) if shares_host else "https://own.invalid/"
    configure(HEADERS=headers, FOR_CUSTOMERS=for_customers, ADDRESS=address)
    (event,) = send(receiver.url(200))

    wait("1s", "1h", "1h")

    stored = str(list(JobAttempt.objects.values()))
    assert receiver.requests == []
    assert problems() == {Kind.FAILING}
    assert "FOR_CUSTOMERS" in stored
    assert "hunter2" not in stored + caplog.text

    configure(HEADERS=headers, FOR_CUSTOMERS=False)
    wait("1h")
    assert event.status == "completed"
    assert sent(receiver, "authorization") == [["hunter2"]]


@pytest.mark.parametrize(("for_customers", "status"), [(None, 200), (False, 202), (True, 200)])
def test_a_credential_is_sent_to_the_sites_own_urls(configure, receiver, for_customers, status):
    configure(
        HEADERS={"X-Api-Key": "hunter2"}, FOR_CUSTOMERS=for_customers, ADDRESS=receiver.url(200)
    )

    deliver(receiver.url(status))

    assert sent(receiver, "x-api-key") == [["hunter2"]]


def test_a_subclass_cannot_pass_a_shared_credential_on(configure, receiver, monkeypatch):
    configure(BACKEND=f"{__name__}.PerCustomer", HEADERS={"X-Api-Key": "hunter2"})
    monkeypatch.setitem(TOKENS, 1, "Bearer 1")
    send(receiver.url(200), tenant=1)

    wait("1s")

    assert receiver.requests == []
    assert "X-Api-Key" in JobAttempt.objects.get().error_message


def test_credentials_are_recognized_by_name_or_value():
    names = (
        "authorization",
        "Cookie",
        "X-Auth",
        "X-Hub-Secret",
        "X-Functions-Key",
        "Private-Token",
    )
    credentials = dict.fromkeys(names, "a") | {"X-Client": "Bearer 0123456789abcdef"}
    others = dict.fromkeys(("User-Agent", "X-Author", "X-Routing-Key", "Api-Version"), "a")

    assert find_credentials(credentials | others | {"X-Token": ""}) == credentials


def test_each_customer_gets_their_own_token(configure, receiver, monkeypatch):
    configure(BACKEND=f"{__name__}.PerCustomer", HEADERS={"authorization": "shared", "X-V": "2"})
    for tenant in (1, 2):
        monkeypatch.setitem(TOKENS, tenant, f"Bearer {tenant}")
        send(receiver.url(200), tenant=tenant)
        wait("1s")

    assert sent(receiver, "authorization") == [["Bearer 1"], ["Bearer 2"]]
    assert sent(receiver, "x-v") == [["2"], ["2"]]


def test_a_urls_password_replaces_the_authorization_header(configure, receiver):
    configure(HEADERS={"Authorization": "Bearer shared"})

    deliver(receiver.url(200).replace("//", "//a:b@"))

    assert sent(receiver, "authorization") == [["Basic YTpi"]]


def test_a_subclass_keeps_its_own_options_of_the_same_names(configure, receiver):
    configure(BACKEND=f"{__name__}.WithOwnOptions", HEADERS={"Host": "a"}, CONTENT_TYPE="json")

    deliver(receiver.url(200))

    assert sent(receiver, "host") == [[f"127.0.0.1:{receiver.server_port}"]]
    assert sent(receiver, "content-type") == [[CLOUDEVENTS]]


@pytest.mark.parametrize(
    "options",
    [
        {"HEADERS": "X-Key: hunter2"},
        {"HEADERS": {"X-Key: hunter2": ""}},
        {"HEADERS": {"X-Key": "hunter2\n"}},
        {"HEADERS": {"X-Key": "hunter2€"}},
        {"HEADERS": {"X-Key": b"hunter2"}},
        {"HEADERS": {"X-Key": None}},
        {"HEADERS": {"Webhook-Signature": "hunter2"}},
        {"HEADERS": {"HOST": "hunter2"}},
        {"HEADERS": {"Content-Length": "hunter2"}},
        {"HEADERS": {"transfer-encoding": "hunter2"}},
        {"CONTENT_TYPE": "hunter2"},
        {"CONTENT_TYPE": "application/hunter2\n"},
    ],
)
def test_a_bad_option_is_refused_without_its_value(configure, options):
    configure(**options)
    (option,) = options

    with pytest.raises(ImproperlyConfigured, match=option) as raised:
        get_target("customers")

    assert "hunter2" not in str(raised.value)


def test_a_bad_token_is_neither_sent_nor_stored_and_its_events_wait(
    configure, receiver, monkeypatch, caplog
):
    configure(BACKEND=f"{__name__}.PerCustomer")
    monkeypatch.setitem(TOKENS, 1, "hunter2\n")
    events = send(receiver.url(200), 6, tenant=1)

    wait("1s", "1h", "1h")

    stored = f"{list(JobAttempt.objects.values())} {list(ActiveJob.objects.values())}"
    assert "headers_of()" in stored
    assert "hunter2" not in stored + caplog.text
    assert receiver.requests == []
    assert not Breaker.objects.exclude(state="closed").exists()

    TOKENS[1] = "hunter2"
    wait("1h")
    assert {event.status for event in events} == {"completed"}

"""Events are jobs of the caller's transaction."""

from __future__ import annotations

import json
import sys
from base64 import b64encode
from datetime import UTC, datetime
from uuid import UUID

import pytest
from django.core.exceptions import ImproperlyConfigured

from django_pgjobs import enqueue_many
from django_pgjobs.checks import check_settings
from django_pgjobs.exceptions import InvalidOption, InvalidPayload
from django_pgjobs.models import ActiveJob
from django_pgjobs.outbox import new_event, publish
from django_pgjobs.outbox.targets import get_target
from django_pgjobs.testing import advance, run_jobs
from tests.outbox.targets import SHELF

pytestmark = [pytest.mark.quick, pytest.mark.django_db]

WEBHOOKS = "django_pgjobs.outbox.webhooks.Webhooks"


@pytest.fixture
def configure(settings):
    """Return a function that configures a target called ``shelf``, and returns it."""

    def configure(**options):
        settings.PGJOBS = {"OUTBOX": {"shelf": {"BACKEND": SHELF, **options}}}
        return get_target("shelf")

    return configure


@pytest.mark.parametrize("use_tz", [True, False])
def test_an_events_time_has_an_offset_as_rfc_3339_requires(configure, settings, use_tz):
    settings.USE_TZ = use_tz
    settings.TIME_ZONE = "Asia/Tokyo"
    shelf = configure()
    before = datetime.now(UTC)
    publish("orders.placed", {}, to="shelf")

    run_jobs()

    ((event,),) = shelf.calls
    assert (
        before <= datetime.fromisoformat(json.loads(event.as_json())["time"]) <= datetime.now(UTC)
    )


@pytest.mark.parametrize("backend", [SHELF, "tests.outbox.targets.AsyncShelf"])
def test_events_without_keys_are_sent_together(configure, backend):
    shelf = configure(BACKEND=backend, SOURCE="shop", ADDRESS="warehouse")
    jobs = enqueue_many(new_event("orders.placed", {"id": n}, to="shelf") for n in range(3))

    run_jobs()

    (events,) = shelf.calls
    assert [json.loads(event.as_json()) for event in events] == [
        {
            "specversion": "1.0",
            "id": str(job.id),
            "source": "shop",
            "type": "orders.placed",
            "time": event.time.isoformat(),
            "datacontenttype": "application/json",
            "data": {"id": number},
        }
        for number, (job, event) in enumerate(zip(jobs, events, strict=True))
    ]
    assert {event.address for event in events} == {"warehouse"}


def test_only_the_rejected_event_is_sent_again(configure):
    shelf = configure(MAX_ATTEMPTS=2)
    for data in ("take", "refuse"):
        publish("orders.placed", data, to="shelf")

    run_jobs(raise_errors=False)
    advance("1h")
    run_jobs(raise_errors=False)

    assert [[event.data for event in call] for call in shelf.calls] == [
        ["take", "refuse"],
        ["refuse"],
    ]


@pytest.mark.parametrize("prefix", ["", "Async"])
def test_a_target_that_raises_fails_only_its_own_events(settings, prefix):
    targets = {"down": "Unreachable", "up": "Shelf"}
    settings.PGJOBS = {
        "OUTBOX": {
            name: {"BACKEND": f"tests.outbox.targets.{prefix}{backend}", "MAX_ATTEMPTS": 1}
            for name, backend in targets.items()
        }
    }
    jobs = [publish("orders.placed", 1, to=name) for name in targets]

    run_jobs(raise_errors=False)

    assert [job.status for job in jobs] == ["dead", "completed"]


def test_events_of_a_key_are_sent_one_after_the_other(configure):
    shelf = configure()
    for number, key in enumerate(["a", "b", "a"]):
        publish("orders.placed", number, to="shelf", key=key)

    run_jobs()

    assert [[event.data for event in call] for call in shelf.calls] == [[0, 1], [2]]


@pytest.mark.parametrize("key", [0, 7, UUID(int=7), "order 7", ""])
def test_a_key_is_sent_as_a_nonempty_string(configure, key):
    shelf = configure()
    publish("orders.placed", 1, to="shelf", key=key)

    run_jobs()

    ((event,),) = shelf.calls
    assert event.key == str(key)
    assert json.loads(event.as_json()).get("subject") == (str(key) or None)


@pytest.mark.parametrize("port", ["415070", "http"])
def test_a_url_with_an_invalid_port_is_rejected(configure, port):
    configure(BACKEND=WEBHOOKS)

    with pytest.raises(InvalidOption, match="'shelf'"):
        new_event("paid", 1, to="shelf", address=f"http://127.0.0.1:{port}/")


def test_each_host_has_its_own_order(configure):
    configure(BACKEND=WEBHOOKS, ADDRESS="https://a.example/")
    addresses = [None, "https://a.example/x", "https://b.example/x", "https://b.example/y"]

    events = [new_event("paid", 1, to="shelf", key="run 7", address=one) for one in addresses]

    groups = [event.row.group_key for event in events]
    # All releases use the first name, so waiting events keep their order during an upgrade.
    assert "shelf/run 7" == groups[0] == groups[1] != groups[2] == groups[3]


def test_a_rejected_publish_leaves_the_transaction_usable(configure, settings):
    configure()
    settings.PGJOBS["OUTBOX"]["customers"] = {"BACKEND": WEBHOOKS}

    with pytest.raises(ImproperlyConfigured, match=r"'shelv'.*'shelf'"):
        publish("orders.placed", 1, to="shelv")
    with pytest.raises(InvalidOption, match=r"'customers'.* URL"):
        publish("orders.placed", 1, to="customers")
    with pytest.raises(InvalidPayload):
        publish("orders.placed", object(), to="shelf")

    assert not ActiveJob.objects.exists()


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ({"BACKEND": None}, "BACKEND"),
        ({"BACKEND": "tests.outbox.targets.Shelve"}, 'does not define a "Shelve"'),
        ({"BACKEND": "builtins.str"}, "AsyncTarget"),
        ({"COLOR": "red"}, "'color'"),
        ({"BACKEND": WEBHOOKS, "SECRET": "hunter2"}, "whsec_"),
        ({"BACKEND": WEBHOOKS, "SECRET": "whsec_"}, "SECRET"),
        ({"BACKEND": WEBHOOKS, "TIMEOUT": 0}, "TIMEOUT"),
    ],
)
def test_an_invalid_target_fails_the_system_checks(settings, options, problem):
    settings.PGJOBS = {"OUTBOX": {"shelf": {"BACKEND": SHELF, **options}}}

    (found,) = check_settings()

    assert found.id == "pgjobs.E009"
    assert found.msg.startswith("PGJOBS['OUTBOX']['shelf']")
    assert problem in found.msg
    assert "hunter2" not in found.msg


@pytest.mark.parametrize(("size", "checks"), [(23, ["pgjobs.W011"]), (24, [])])
def test_a_short_webhook_secret_is_accepted_with_a_warning(configure, size, checks):
    configure(BACKEND=WEBHOOKS, SECRET=f"whsec_{b64encode(bytes(size)).decode()}")

    assert [found.id for found in check_settings()] == checks


def test_a_missing_library_is_named_with_its_package(configure, settings, monkeypatch):
    configure()
    settings.PGJOBS["OUTBOX"]["bus"] = {"BACKEND": "django_pgjobs.outbox.nats.JetStream"}
    monkeypatch.delitem(sys.modules, "django_pgjobs.outbox.nats", raising=False)
    monkeypatch.setitem(sys.modules, "nats", None)

    with pytest.raises(ImproperlyConfigured, match="pip install nats-py"):
        publish("orders.placed", 1, to="bus")

"""The PGJOBS setting is read into one validated object."""

from __future__ import annotations

import dataclasses
from datetime import timedelta

import pytest
from django.core.exceptions import ImproperlyConfigured

from django_pgjobs.conf import PgJobsSettings, get_settings

CENTURY = timedelta(days=36_525)
FIELDS = {field.name.upper(): field for field in dataclasses.fields(PgJobsSettings)}
DURATIONS = sorted(
    name for name, field in FIELDS.items() if str(field.type).startswith("timedelta")
)
COUNTS = sorted(name for name, field in FIELDS.items() if field.type in {"int", "int | None"})
ZERO_ALLOWED = {"SHUTDOWN_TIMEOUT", "HISTORY_RETENTION", "BACKOFF_BASE"}


def problem(mapping):
    """Return the error message for ``mapping``."""
    with pytest.raises(ImproperlyConfigured) as caught:
        PgJobsSettings.from_mapping(mapping)
    return str(caught.value)


def assert_rejected(key, value, *parts):
    """Check that the error names the setting, its value and each of ``parts``."""
    message = problem({key: value})

    for part in (f"PGJOBS[{key!r}]", repr(value), *parts):
        assert part in message


def test_without_the_setting_there_are_defaults(settings):
    del settings.PGJOBS

    assert get_settings() == PgJobsSettings()


@pytest.fixture(autouse=True)
def pgjobs(settings):
    """Let a test delete the setting."""
    settings.PGJOBS = {}


def test_a_key_is_a_field_in_upper_case(settings):
    settings.PGJOBS = {"CONCURRENCY": 4, "POLL_INTERVAL": timedelta(seconds=2)}

    assert get_settings().concurrency == 4
    assert get_settings().poll_interval == timedelta(seconds=2)
    assert get_settings().default_queue == "default"


def test_the_setting_is_read_once_and_again_when_it_changes(settings):
    settings.PGJOBS = {"CONCURRENCY": 4}
    first = get_settings()

    assert get_settings() is first
    settings.PGJOBS = {"CONCURRENCY": 5}
    assert get_settings().concurrency == 5


def test_changing_another_setting_keeps_the_cache(settings):
    first = get_settings()

    settings.DEBUG = True

    assert get_settings() is first


def test_a_wrong_setting_stays_wrong(settings):
    settings.PGJOBS = {"CONCURRENCY": 0}

    for _ in range(2):
        with pytest.raises(ImproperlyConfigured):
            get_settings()


@pytest.mark.parametrize(
    ("key", "answer"),
    [
        ("CLAIM_BATCH_SIZ", "'CLAIM_BATCH_SIZE'"),
        ("concurrency", "'CONCURRENCY'"),
        ("ZZZ", ", ".join(sorted(FIELDS))),
        (7, ", ".join(sorted(FIELDS))),
    ],
)
def test_an_unknown_key_gets_a_suggestion(key, answer):
    assert repr(key) in problem({key: 1})
    assert answer in problem({key: 1})


@pytest.mark.parametrize("value", [None, [], "DATABASE", [("DATABASE", "default")]])
def test_a_setting_that_is_not_a_dict_is_rejected(value):
    assert f"dict, not {value!r}" in problem(value)


@pytest.mark.parametrize("key", sorted(FIELDS))
@pytest.mark.parametrize("value", [b"x", True, 1.5, [1]], ids=repr)
def test_a_value_of_the_wrong_type_is_rejected(key, value):
    kind = FIELDS[key].type.removesuffix(" | None").partition("[")[0]
    if kind == "bool" and value is True:
        value = 1

    message = problem({key: value})

    assert f"PGJOBS[{key!r}]" in message
    assert {"bool": "True or False", "tuple": "list", "Mapping": "dict"}.get(kind, kind) in message
    # These may contain keys or passwords, which must not be shown.
    assert (repr(value) in message) is (key not in {"ENCRYPTION_KEYS", "OUTBOX", "SHARDS"})


@pytest.mark.parametrize("key", DURATIONS)
def test_a_duration_cannot_be_a_number(key):
    assert_rejected(key, 60, "timedelta")


@pytest.mark.parametrize("key", DURATIONS)
def test_a_negative_duration_is_rejected(key):
    assert_rejected(key, timedelta(microseconds=-1), "zero")


@pytest.mark.parametrize("key", [*COUNTS, *DURATIONS])
def test_zero_is_accepted_only_where_it_is_meaningful(key):
    zero = timedelta(0) if key in DURATIONS else 0

    if key in ZERO_ALLOWED:
        assert getattr(PgJobsSettings.from_mapping({key: zero}), key.lower()) == zero
    else:
        assert_rejected(key, zero, "zero")


@pytest.mark.parametrize("key", DURATIONS)
def test_a_duration_above_a_century_is_rejected(key):
    assert_rejected(key, CENTURY + timedelta.resolution, "36525 days")


@pytest.mark.parametrize("key", COUNTS)
def test_a_number_too_large_for_its_column_is_rejected(key):
    most = {"DEFAULT_MAX_ATTEMPTS": 10_000, "DEFAULT_QUOTA_WEIGHT": 1000}.get(key, 2**31 - 1)

    assert getattr(PgJobsSettings.from_mapping({key: most}), key.lower()) == most
    assert_rejected(key, most + 1, str(most))


def test_history_may_be_kept_forever():
    assert PgJobsSettings.from_mapping({"HISTORY_RETENTION": None}).history_retention is None
    assert_rejected("LEASE_DURATION", None, "timedelta")


@pytest.mark.parametrize("queue", ["", "two words", "q" * 64, "-q"])
def test_a_default_queue_that_could_not_be_stored_is_rejected(queue):
    assert_rejected("DEFAULT_QUEUE", queue, "63")


def test_two_heartbeats_may_be_missed_before_a_lease_expires():
    lease = timedelta(seconds=30)

    PgJobsSettings(lease_duration=lease, heartbeat_interval=lease / 3)
    message = problem({"LEASE_DURATION": lease, "HEARTBEAT_INTERVAL": timedelta(seconds=11)})

    assert "['HEARTBEAT_INTERVAL'] (0:00:11)" in message
    assert "['LEASE_DURATION'] (0:00:30)" in message


def test_by_default_the_job_of_a_dead_worker_runs_again_within_a_minute():
    values = PgJobsSettings()
    # The maintainer's jitter, the stager's interval, and the poll of an idle worker.
    latest = values.lease_duration + values.reaper_interval * 1.1 + 2 * timedelta(seconds=1.1)

    assert latest + values.poll_interval < timedelta(minutes=1)


def test_the_settings_cannot_be_changed():
    with pytest.raises(dataclasses.FrozenInstanceError):
        get_settings().concurrency = 5


@pytest.mark.parametrize(
    ("mapping", "keeps_state"),
    [({}, True), ({"LISTEN": False}, False), ({"LISTEN_DATABASE": "direct"}, False)],
)
def test_no_session_state_is_kept_behind_a_pooler(mapping, keeps_state):
    assert PgJobsSettings.from_mapping(mapping).keeps_state is keeps_state


def test_listen_database_requires_listen():
    message = problem({"LISTEN": False, "LISTEN_DATABASE": "direct"})

    assert "PGJOBS['LISTEN_DATABASE']" in message
    assert "PGJOBS['LISTEN']" in message

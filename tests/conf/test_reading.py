"""The PGJOBS setting is read into one validated object."""

from __future__ import annotations

import dataclasses
import re
from datetime import timedelta

import pytest
from django.core.exceptions import ImproperlyConfigured

from django_pgjobs.conf import PgJobsSettings, get_settings, get_shards
from django_pgjobs.conf.releases import checksum_packages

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
@pytest.mark.parametrize("value", [b"x", True, 1.5j, [1]], ids=repr)
def test_a_value_of_the_wrong_type_is_rejected(key, value):
    kind = FIELDS[key].type.partition(" | ")[0].partition("[")[0]
    if kind == "bool" and value is True:
        value = 2

    message = problem({key: value})

    assert f"PGJOBS[{key!r}]" in message
    words = {"bool": "true", "int": "number|size", "timedelta": "duration", "tuple": "list"}
    assert re.search((words | {"Mapping": "dict"}).get(kind, kind), message)
    # These may contain keys or passwords, which must not be shown.
    assert (repr(value) in message) is (key not in {"ENCRYPTION_KEYS", "OUTBOX", "SHARDS"})


@pytest.mark.parametrize("key", DURATIONS)
@pytest.mark.parametrize("value", [60, "60", " 1 min\n"], ids=repr)
def test_a_duration_may_be_seconds_or_text(key, value):
    assert getattr(PgJobsSettings.from_mapping({key: value}), key.lower()) == timedelta(minutes=1)


@pytest.mark.parametrize(
    ("key", "given", "meant"),
    [
        ("CONCURRENCY", " 4\n", 4),
        ("LISTEN", "False", False),
        ("QUOTAS", "on", True),
        ("QUOTAS", 1, True),
        ("MAINTENANCE_DDL", "0", False),
        ("HISTORY_RETENTION", "None", None),
        ("PROCESS_MAX_MEMORY_BYTES", 4 * 2**30, 4 * 2**30),
        ("PROCESS_MAX_MEMORY_BYTES", "2 GiB", 2**31),
        ("RELEASE", "abc123\n", "abc123"),
        ("TRACING", "Link", "link"),
        ("TRACING", "none", None),
        ("TRACING", "null", None),
        ("SECRETS", "Allow", "allow"),
        ("KEEP_LOGS", "ALL", "all"),
        ("KEEP_LANGUAGE", "Jobs", "jobs"),
        ("EXPECTED_WAITS", "a b", ("a", "b")),
        ("SLOW_LIMITS", "the bank, smtp", ("the bank", "smtp")),
        ("ALERT_EMAILS", "Ann <a@x.org>", ("Ann <a@x.org>",)),
        ("KEEP_LOGS", "none", "none"),
        ("DEFAULT_QUEUE", "shop:default", "shop:default"),
        ("JOB_MODULES", "a.jobs, b.jobs,", ("a.jobs", "b.jobs")),
        ("JOB_MODULES", ["a.jobs", " b.jobs", "", None], ("a.jobs", "b.jobs")),
        ("ALERT_EMAILS", "a@x.org; b@x.org;", ("a@x.org", "b@x.org")),
        ("ALERT_EMAILS", ["a@x.org;b@x.org"], ("a@x.org", "b@x.org")),
        ("ALERT_EMAILS", ['"Ops; EU" <a@x.org>'], ('"Ops; EU" <a@x.org>',)),
        ("ENCRYPTION_KEYS", "new=,old=\n", ("new=", "old=")),
        # The id of a key, which is stored with the arguments, is a hash of its exact text.
        ("ENCRYPTION_KEYS", ["key=\n"], ("key=\n",)),
        ("QUEUE_RETENTION", {"email": "2 days"}, {"email": timedelta(days=2)}),
        ("JOB_RETENTION", '{"ping": 3600}', {"ping": timedelta(hours=1)}),
    ],
)
def test_a_value_from_the_environment_is_read(key, given, meant):
    assert getattr(PgJobsSettings.from_mapping({key: given}), key.lower()) == meant


@pytest.mark.parametrize("value", [None, "", " \n"])
def test_none_and_blank_text_mean_unset(value):
    mapping = dict.fromkeys(FIELDS, value) | {"HISTORY_RETENTION": ""}

    values = PgJobsSettings.from_mapping(mapping)

    optional = {key.lower(): None for key in FIELDS if FIELDS[key].type.endswith("| None")}
    del optional["history_retention"]
    assert values == PgJobsSettings(**(optional if value is None else {}))


def test_a_shard_may_come_from_the_environment(settings):
    shard = {"NUMBER": "1", "TENANTS": "7, 8", "QUEUES": ["a", " b"], "LISTEN_DATABASE": ""}
    settings.PGJOBS = {"SHARDS": {"jobs": shard}}

    found = get_shards()["jobs"]

    assert (found.number, found.tenants, found.queues) == (1, {7, 8}, {"a", "b"})
    assert found.settings.listen_database is None


def test_invalid_json_with_a_password_is_not_quoted():
    assert "hunter2" not in problem({"OUTBOX": '{"url": hunter2}'})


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


@pytest.mark.parametrize("key", sorted({*COUNTS} - {"PROCESS_MAX_MEMORY_BYTES"}))
def test_a_number_too_large_for_its_column_is_rejected(key):
    most = {"DEFAULT_MAX_ATTEMPTS": 10_000, "DEFAULT_QUOTA_WEIGHT": 1000}.get(key, 2**31 - 1)

    assert getattr(PgJobsSettings.from_mapping({key: most}), key.lower()) == most
    assert_rejected(key, most + 1, str(most))


def test_history_may_be_kept_forever():
    assert PgJobsSettings.from_mapping({"HISTORY_RETENTION": None}).history_retention is None


@pytest.mark.parametrize("queue", ["two words", "q" * 64, "-q", ":q"])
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


@pytest.mark.parametrize(
    ("key", "valid", "invalid"),
    [
        ("DEFAULT_QUEUE", "q" * 63, ["q" * 64]),
        ("SCHEDULE_OWNER", "o" * 63, ["é" * 32]),
        ("RELEASE", "r" * 200, ["r" * 201, "a\0b"]),
        ("JOB_MODULES", "a.b", [".jobs", "a, b..c"]),
        ("SECRETS", "refuse", ["deny"]),
        ("TRACING", "parent", ["child"]),
        ("KEEP_LOGS", "failed", ["some"]),
        ("CELERY_QUEUES", [], [["mail"]]),
        ("QUEUE_RETENTION", {"a": "90 days"}, [{"a": "91 days"}, {"a": 3599}, {1: 3600}]),
        ("SUCCESS_RETENTION", {"a": "90 days"}, [{"a": 0}, {"a": "91 days"}]),
        ("JOB_RETENTION", {"a": "90 days"}, [{"a": 3600, "b": "91 days"}]),
        ("ALERT_INTERVAL", 3600, [3601, 0.09]),
        ("ALERT_EMAILS", "a@x.org", ["a@x.org, b", ["A\tB <a@x.org>"]]),
        ("ALERT_ADMIN_URL", "http://x.test", ["ftp://x.test", "http:///a", "http://x.test/a b"]),
        ("ALERT_HEARTBEAT_URL", "https://x.test/@a", ["http://a@x.test", "http://x.test:0"]),
    ],
)
def test_a_value_outside_its_bounds_is_rejected(key, valid, invalid):
    PgJobsSettings.from_mapping({key: valid})

    for value in invalid:
        assert key in problem({key: value})


@pytest.mark.parametrize(
    ("given", "lease", "heartbeat"),
    [
        ({"LEASE_DURATION": 9}, 9, 3),
        ({"LEASE_DURATION": 90}, 90, 15),
        ({"HEARTBEAT_INTERVAL": 3}, 45, 3),
        ({"HEARTBEAT_INTERVAL": 30}, 90, 30),
    ],
)
def test_the_lease_or_the_heartbeat_can_be_set_alone(given, lease, heartbeat):
    values = PgJobsSettings.from_mapping(given)

    assert (values.lease_duration.seconds, values.heartbeat_interval.seconds) == (lease, heartbeat)
    assert values.unresponsive_after.seconds == 2 * heartbeat


def test_the_release_is_the_setting_or_else_the_first_variable_that_is_set(monkeypatch):
    names = [
        "SENTRY_RELEASE",
        "GIT_COMMIT",
        "SOURCE_VERSION",
        "HEROKU_BUILD_COMMIT",
        "RENDER_GIT_COMMIT",
    ]
    for name in names:
        monkeypatch.setenv(name, name.ljust(201, "."))

    assert PgJobsSettings(release="1.0").current_release == "1.0"
    for name in names:
        assert PgJobsSettings().current_release == name.ljust(200, ".")
        monkeypatch.setenv(name, "not\nprintable")


def test_the_checksum_of_a_release_covers_modules_but_not_settings_or_uploads(
    tmp_path, monkeypatch
):
    def changes(name):
        before, path = checksum_packages(["released", "missing"]), tmp_path / "released" / name
        path.parent.mkdir(exist_ok=True)
        path.write_text("pass")
        return checksum_packages(["released", "missing"]) != before

    (tmp_path / "released").mkdir()
    monkeypatch.syspath_prepend(tmp_path)

    assert all(map(changes, ["__init__.py", "shop/__init__.py", "shop/jobs.py"]))
    assert not any(map(changes, ["local_settings.py", "uploads/a.py"]))


def test_secrets_are_left_out_of_the_repr():
    url = "https://x.test/hunter2"
    values = PgJobsSettings(
        encryption_keys=("hunter2",),
        outbox={"a": {"URL": url}},
        alert_webhook_url=url,
        alert_heartbeat_url=url,
    )

    assert "hunter2" not in repr(values)


def test_only_the_first_shard_inherits_the_listen_database(settings):
    shards = {"default": {}, "eu": {"NUMBER": 99}, "us": {"NUMBER": 1, "LISTEN_DATABASE": "own"}}
    settings.PGJOBS = {"LISTEN_DATABASE": "direct", "SHARDS": shards}

    assert [one.settings.listen_database for one in get_shards().values()] == [
        "direct",
        None,
        "own",
    ]


@pytest.mark.parametrize(
    ("mapping", "key"),
    [
        ({"SHARD_OF_TENANT": "shop.shard_of"}, "SHARDS"),
        ({"SHARDS": {"eu": {"NUMBER": -1}}}, "NUMBER"),
        ({"SHARDS": {"eu": {"NUMBER": 1, "TENANTS": [1, 2.5]}}}, "TENANTS"),
        (
            {
                "SHARDS": {
                    "default": {"QUEUES": "a"},
                    "eu": {"NUMBER": 1},
                    "us": {"NUMBER": 2, "QUEUES": "a"},
                }
            },
            "QUEUES",
        ),
    ],
)
def test_shards_that_cannot_be_routed_to_are_rejected(settings, mapping, key):
    settings.PGJOBS = mapping

    with pytest.raises(ImproperlyConfigured, match=key):
        get_shards()


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("ALERT_EMAILS", "mailto:a@example.com"),
        ("ALERT_EMAILS", "a@example.com # ops"),
        ("ALERT_WEBHOOK_URL", "https://example.com/a,https://example.com/b"),
    ],
)
def test_an_alert_target_that_cannot_work_gets_a_warning(settings, caplog, key, value):
    settings.PGJOBS = {key: value}

    get_settings()

    assert key in caplog.text


@pytest.mark.parametrize("address", ["Team #1 <a@example.com>", "a#b@example.com (ops #1)"])
def test_a_number_sign_is_not_always_a_comment(settings, caplog, address):
    settings.PGJOBS = {"ALERT_EMAILS": [address]}

    get_settings()

    assert not caplog.text


@pytest.mark.parametrize(("limit", "warns"), [("512", True), ("512 MB", False)])
def test_a_memory_limit_without_its_unit_gets_a_warning(settings, caplog, limit, warns):
    settings.PGJOBS = {"PROCESS_MAX_MEMORY_BYTES": limit}

    get_settings()

    assert ("PROCESS_MAX_MEMORY_BYTES" in caplog.text) is warns

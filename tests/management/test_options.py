"""No command drops or misreads the value of an option, whether a shell or Python calls it."""

from __future__ import annotations

from datetime import UTC, date, datetime, timedelta
from itertools import takewhile
from pkgutil import iter_modules

import pytest
from django.core.management import CommandError, call_command, load_command_class

from django_pgjobs.management import commands
from django_pgjobs.management.commands.pgjobs_worker import _join_weights
from django_pgjobs.management.options import Many, Single, own_actions, read_keywords
from tests import factories
from tests.app.jobs import noop
from tests.management.calls import answer

NAMES = [one.name for one in iter_modules(commands.__path__) if one.name.startswith("pgjobs_")]

#: Each option accepts at least one of these pairs.
SAMPLES = [
    ("3", "4"),
    ("2027-01-01", "2027-01-02"),
    ("a=1", "b=2"),
    ("@daily", "@hourly"),
    ("UTC", "Europe/Berlin"),
    ("cp1252", "utf-16"),
]


def parser_of(name):
    return load_command_class("django_pgjobs", name).create_parser("", name)


def parse(name, /, *arguments, **keywords):
    """Parse as call_command does, but without requiring the other arguments."""
    parser = parser_of(name)
    for action in parser._actions:
        action.required = False
    return read_keywords(parser, vars(parser.parse_args(arguments)) | keywords)


def lead_in(name, action):
    """Return what comes before a value: its flag, or the earlier positional arguments."""
    positionals = [one for one in parser_of(name)._actions if not one.option_strings]
    earlier = takewhile(lambda one: one.dest != action.dest, positionals)
    return action.option_strings[:1] or [next(iter(one.choices or [one.dest])) for one in earlier]


def find_samples(name, action):
    flag = lead_in(name, action)
    for pair in [list(action.choices)[:2]] if action.choices else SAMPLES:
        try:
            return pair, [parse(name, *flag, text)[action.dest] for text in pair]
        except CommandError:
            continue
    raise AssertionError(f"Add two values for {name} {action.dest} to SAMPLES.")


@pytest.mark.parametrize("name", NAMES)
def test_no_option_drops_a_second_value_silently(name, capsys):
    for action in own_actions(parser_of(name)):
        if action.nargs == 0:
            continue
        assert isinstance(action, Single | Many), action
        (first, second), (one, other) = find_samples(name, action)
        flag, dest = lead_in(name, action), action.dest
        repeated = [*flag, first, *action.option_strings[:1], second]
        if isinstance(action, Many) or action.nargs in {"*", "+"}:
            assert parse(name, *repeated)[dest] == one + other
            assert parse(name, **{dest: (first, second)})[dest] == one + other
            if isinstance(action, Many) and action._splits:
                assert parse(name, *flag, f"{first}, {second},")[dest] == one + other
        elif action.option_strings:
            if name in {"pgjobs_worker", "pgjobs_maintain"}:
                assert parse(name, *repeated)[dest] == other
                assert flag[0] in capsys.readouterr().err
            else:
                with pytest.raises(CommandError):
                    parse(name, *repeated)
            with pytest.raises(CommandError, match=flag[0]):
                parse(name, **{dest: [first, second]})
        assert parse(name, **{dest: first})[dest] == one


def test_a_list_is_refused_where_one_name_is_expected():
    with pytest.raises(CommandError, match="'a,b'"):
        call_command("pgjobs_explain", "--queue=a,b")


@pytest.mark.parametrize(
    ("arguments", "keywords"),
    [
        (["--queues", "a=2", "--queues", "b"], {}),
        (["--queues", "a = 2, b,", "--queues", "b"], {}),
        ([], {"queues": "a=2,b"}),
        ([], {"queues": ["a=2", "b"]}),
        ([], {"queues": {"a": 2, "b": 1}}),
    ],
    ids=str,
)
def test_a_worker_serves_all_the_queues_it_is_given(arguments, keywords):
    options = parse("pgjobs_worker", *arguments, **keywords)

    assert list(_join_weights(options["queues"]).items()) == [("a", 2), ("b", 1)]


def test_two_weights_for_one_queue_are_refused():
    with pytest.raises(CommandError, match="'a'"):
        call_command("pgjobs_worker", "--queues=a=2", "--queues=a=3")


@pytest.mark.parametrize(
    "words", ["1317 1316", "#1317 #1316", "1317,1316", "1317, 1316,", "job 1317 id=1316 1317"]
)
@pytest.mark.parametrize("name", ["show", "why", "cancel", "redrive", "purge", "reschedule"])
def test_ids_are_read_as_people_paste_them(name, words):
    assert parse(f"pgjobs_{name}", *words.split())["id"] == [1317, 1316]
    assert parse(f"pgjobs_{name}", words)["id"] == [1317, 1316]


@pytest.mark.parametrize(
    ("name", "option", "hours"),
    [
        ("list", "since", -1),
        ("cancel", "until", -1),
        ("pause", "until", 1),
        ("reschedule", "at", 1),
    ],
)
@pytest.mark.parametrize("value", ["1h", "60 min", timedelta(hours=1)], ids=str)
def test_a_duration_points_in_the_direction_of_its_option(name, option, hours, value):
    before = datetime.now(UTC)
    time = parse(f"pgjobs_{name}", **{option: value})[option]

    assert before <= time - timedelta(hours=hours) <= datetime.now(UTC)


@pytest.mark.parametrize(
    "keywords",
    [
        {"since": "2027-02-28 03.30"},
        {"since": "2027-02-28+01:00"},
        {"since": "2027-03-28 02:30"},
        {"since": "2027-10-31 02:30"},
        {"since": 5},
        {"queue": []},
        {"queue": " "},
        {"tenant": "1,000"},
        {"tenant": True},
        {"status": "pendng"},
        {"all": "maybe"},
        {"id": "1,317"},
    ],
    ids=str,
)
def test_an_ambiguous_or_empty_value_is_refused(keywords, settings):
    settings.TIME_ZONE = "Europe/Berlin"
    with pytest.raises(CommandError, match=next(iter(keywords))):
        parse("pgjobs_cancel", **keywords)


def test_python_values_are_accepted(tables):
    job, other = noop.enqueue(), factories.pending_job(job_name="other", tenant_id=7)
    period = {"since": date(2020, 1, 1), "until": datetime.now(UTC) + timedelta(1)}

    assert [one["id"] for one in answer("pgjobs_list", job=noop, tenant=0, **period)] == [job.id]
    assert answer("pgjobs_cancel", id=[job, other], dry_run="false")["skipped"] == []


def test_a_period_that_ends_before_it_starts_is_refused():
    with pytest.raises(CommandError, match=r"--since.*--until"):
        call_command("pgjobs_list", "--since=1h", "--until=2h")

"""``make search`` and ``make integration`` find a suite, and pass their values on."""

from __future__ import annotations

import pytest

from tests.rig.__main__ import parse_options, plan
from tests.rig.suites import SEARCHES


def plan_of(*arguments):
    commands, environment = plan(parse_options(arguments))
    return [command[2:] for command in commands], environment


def test_seeds_a_size_and_a_revision_become_the_options_of_a_search():
    commands, _ = plan_of(
        "search", "model", "--seed=1 2", "--size=5", "--revision=main", "--options=--only 3"
    )

    assert commands == [
        ["tests.model", "--seed", "1", "2", "--games", "5", "--revision", "main", "--only", "3"]
    ]


@pytest.mark.parametrize(("size", "schedules"), [("7", "7"), ("", "400")])
def test_a_size_reaches_pytest_in_a_variable(size, schedules, monkeypatch):
    monkeypatch.delenv("PGJOBS_SCHEDULES", raising=False)

    _, environment = plan_of("search", "explore", f"--size={size}")

    assert environment["PGJOBS_SCHEDULES"] == schedules


def test_options_go_to_the_suite_and_not_to_its_installation():
    (install, run), _ = plan_of("integration", "brokers", "--options=-k 'nats or redis'")

    assert install[0] == "pip"
    assert "-k" not in install
    assert run[-2:] == ["-k", "nats or redis"]


@pytest.mark.parametrize("name", ["", "chaoss", "browser"])
def test_a_missing_or_unknown_name_lists_the_names(name):
    with pytest.raises(SystemExit) as stop:
        plan_of("search", name)

    listed = [line.split()[0] for line in stop.value.code.splitlines() if line.startswith(" ")]
    assert listed == list(SEARCHES)


def test_a_value_that_a_suite_would_ignore_is_refused():
    with pytest.raises(SystemExit, match="SEED"):
        plan_of("search", "failover", "--seed=2")

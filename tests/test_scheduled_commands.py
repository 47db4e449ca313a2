"""Management commands on a schedule."""

from __future__ import annotations

import os
import sys
import threading
from contextvars import Context
from dataclasses import replace
from datetime import timedelta
from types import ModuleType

import pytest
from django.core.checks import run_checks
from django.core.management import BaseCommand, CommandError, get_commands
from django.db import transaction

from django_pgjobs import JobContext
from django_pgjobs.commands import schedule_command
from django_pgjobs.definitions.registry import Registry, registry
from django_pgjobs.exceptions import (
    DuplicateJobName,
    InvalidHandler,
    InvalidPayload,
    InvalidSchedule,
)
from django_pgjobs.models import ActiveJob
from django_pgjobs.testing import run_jobs
from django_pgjobs.worker.pools.pool import Routing
from django_pgjobs.worker.pools.process_runner import ProcessOptions, ProcessRunner
from django_pgjobs.worker.run.stopping.deadlines import DeadlineWatch
from tests.app.jobs import noop
from tests.worker.attempts import attempt_of

pytestmark = [pytest.mark.quick, pytest.mark.django_db, pytest.mark.usefixtures("declare")]


@pytest.fixture
def nightly(monkeypatch):
    """Return a function that schedules its argument as the body of a command."""

    def schedule(body, line="", *arguments, **options):
        class Command(BaseCommand):
            def add_arguments(self, parser):
                parser.add_argument("words", nargs="*")

            def handle(self, *, words, **options):
                self.words = words
                body(self)

        monkeypatch.setitem(get_commands(), "nightly", Command())
        for name in ("stdin", "stdout", "stderr"):
            monkeypatch.setattr(sys, name, getattr(sys, name))
        return schedule_command(f"nightly {line}", *arguments, cron="@daily", **options)

    return schedule


def run(declared):
    job = declared.enqueue()
    run_jobs(raise_errors=False)
    return job


def fail(error):
    raise error


def test_the_output_has_what_the_command_prints_and_nothing_else(nightly):
    def body(command):
        print(command.words)
        command.stderr.write("two")
        print("three", file=sys.stderr)
        for byte in "für\n".encode():
            sys.stdout.buffer.write(bytes([byte]))
        for call in ((print, "another job"), (command.stdout.write, "own thread")):
            thread = threading.Thread(target=Context().run, args=call)
            thread.start()
            thread.join()

    job = run(nightly(body, "a 'b c'", "d e", 7))

    assert job.read_output().text == "['a', 'b c', 'd e', '7']\ntwo\nthree\nfür\nown thread\n"


def test_a_huge_output_keeps_its_start_and_its_end(nightly):
    output = run(nightly(lambda _: print("start", "x" * 3_000_000, "end"))).read_output()

    assert (output.text[:5], output.text[-4:], output.is_cut) == ("start", "end\n", False)


@pytest.mark.parametrize(
    ("body", "error"),
    [
        (lambda _: sys.exit(), ""),
        (lambda _: sys.exit(0), ""),
        (lambda _: fail(CommandError("nothing to do", returncode=0)), ""),
        (lambda _: sys.exit(3), "code 3"),
        (lambda _: sys.exit("no disk"), "no disk"),
        (lambda _: fail(CommandError("no disk")), "no disk"),
        (lambda _: input("Sure? "), "EOF"),
    ],
    ids=["exit", "zero", "error zero", "three", "message", "error", "prompt"],
)
def test_a_command_ends_as_under_cron(nightly, body, error):
    job = run(nightly(body))

    assert job.status == ("dead" if error else "completed")
    assert error in (job.error or "")


def test_an_exit_that_rolls_back_is_no_success(nightly):
    assert run(nightly(transaction.atomic(lambda _: sys.exit(0)))).status == "dead"


def test_the_interruption_by_a_stopping_worker_is_no_success(nightly):
    handler = nightly(lambda _: fail(SystemExit)).definition.function
    (stopping := threading.Event()).set()

    with pytest.raises(SystemExit):
        handler(JobContext(id=1, name="nightly", _stopping=stopping))


def test_retries_can_be_asked_for(nightly):
    assert run(nightly(lambda _: sys.exit(1), max_attempts=2)).status == "failed"


def test_a_wrong_argument_is_named(nightly):
    assert "--dyas" in run(nightly(print, "--dyas")).error


def test_a_payload_cannot_choose_what_runs(nightly):
    calls = []
    declared = nightly(calls.append)
    with pytest.raises(InvalidPayload):
        declared.enqueue(words=["check"])
    job = declared.enqueue()
    ActiveJob.objects.update(payload={"words": ["check"]})

    run_jobs(raise_errors=False)

    assert (calls, job.read_output().text) == ([], "")


def test_a_second_command_line_needs_a_name():
    first = schedule_command("check auth", cron="@daily")
    schedule_command("check auth", cron="@daily")
    with pytest.raises(DuplicateJobName, match="name="):
        schedule_command("check admin", cron="@daily")
    with pytest.raises(InvalidSchedule, match="name="):
        schedule_command("check auth", cron="@weekly")

    assert schedule_command("check admin", cron="@daily", name="other").name != first.name


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, ("skip", 1)),
        ({"overlap": "allow"}, ("allow", None)),
        ({"catch_up": "catch_up"}, ("allow", 1)),
    ],
)
def test_runs_overlap_only_on_request(options, expected):
    declared = schedule_command("check", every="1h", **options)

    (schedule,) = (one for one in registry.peek_schedules() if one.name == "manage.check")
    assert (schedule.options.overlap, declared.definition.concurrency) == expected


@pytest.mark.parametrize("command", ["", "check 'open", None, ["check"]])
def test_an_invalid_command_line_is_refused(command):
    with pytest.raises(InvalidHandler):
        schedule_command(command, cron="@daily")


def test_the_check_finds_a_wrong_name_without_importing_commands(monkeypatch):
    monkeypatch.setitem(get_commands(), "nightly", "not.importable")
    schedule_command("nightly", cron="@daily")
    schedule_command("nightyl", cron="@daily")

    (error,) = (one for one in run_checks() if one.id == "pgjobs.E030")

    assert "nightyl" in error.msg
    assert "nightly" in error.hint


@pytest.mark.parametrize(
    ("line", "found"),
    [
        (">> /var/log/cron.log 2>&1", ">>"),
        ("auth&& check admin", "&&"),
        ("| mail root", "|"),
        ("--day $(date +%F)", "$("),
        ('--day "it\'s `date`"', "`"),
        ('--to "$HOME/it\'s"', "$HOME"),
        ("'a > b' '$(c)' \\;", None),
        ('"^(a|b)$" "it\'s > 5$"', None),
    ],
)
def test_the_check_warns_about_what_only_a_shell_understands(line, found):
    schedule_command(f"check {line}", "computed && $(safe)", cron="@daily")

    warnings = [one for one in run_checks() if one.id == "pgjobs.E032"]

    assert [repr(found) in one.msg for one in warnings] == ([True] if found else [])


@pytest.mark.parametrize(
    ("line", "printed", "error"),
    [
        ("--code 0", "code 0\n", ""),
        ("--code 3", "code 3\n", "code 3"),
        ("--cod", "--cod", "code 2"),
    ],
)
def test_a_django_click_command_runs(nightly, monkeypatch, line, printed, error):
    click = pytest.importorskip("djclick")
    declared = nightly(print, line)
    module = ModuleType("clicked.management.commands.nightly")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    monkeypatch.setitem(get_commands(), "nightly", "clicked")

    def command(code):
        click.echo(f"code {code}")
        click.get_current_context().exit(code)

    command.__module__ = module.__name__
    click.command()(click.option("--code", type=int)(command))

    job = run(declared)

    assert job.status == ("dead" if error else "completed")
    assert error in (job.error or "")
    assert printed in job.read_output().text


@pytest.mark.parametrize(
    ("pool", "expected"),
    [
        (None, ("processes", True)),
        ("processes", ("processes", True)),
        ("threads", ("threads", False)),
    ],
)
def test_a_command_gets_a_fresh_process_unless_it_asks_for_a_thread(pool, expected):
    declared = schedule_command("check", cron="@daily", pool=pool, name="tests.job")
    options = ProcessOptions(worker_id="w", grace=timedelta(0), max_jobs=None, max_memory=None)
    runner = ProcessRunner(options, registry, DeadlineWatch())

    chosen = Routing(registry, "threads", ["threads", "processes"]).pool_of(declared.name)

    assert (chosen, runner.needs_fresh_process(attempt_of())) == expected


def test_the_process_pool_is_occasional_while_only_commands_use_it():
    jobs = Registry()
    jobs.add(schedule_command("check", cron="@daily").definition)
    routing = Routing(jobs, "threads", ["threads", "processes"])
    assert routing.command_only_pools() == {"processes"}

    jobs.add(replace(noop.definition, pool="processes"))

    assert routing.command_only_pools() == set()


def test_run_jobs_runs_an_isolated_command_in_the_tests_transaction(nightly):
    job = run(nightly(lambda _: print(os.getpid(), ActiveJob.objects.count())))

    assert job.read_output().text == f"{os.getpid()} 1\n"


@pytest.mark.parametrize(
    ("words", "ids"),
    [
        (["check --settings=site_b"], ["pgjobs.W033"]),
        (["check", "--settings", "site_b"], ["pgjobs.W033"]),
        (["check --settings site_a"], []),
        (["check --deplyo"], ["pgjobs.W034"]),
        (["check -x"], ["pgjobs.W034"]),
        (["check --depl -v2 -t models --database=-x -- --settings=site_b"], []),
        (["nightyl --all"], ["pgjobs.E030"]),
    ],
)
def test_the_checks_warn_of_an_option_that_cannot_work(settings, words, ids):
    settings.SETTINGS_MODULE = "site_a"
    job = schedule_command(*words, cron="@daily")

    messages = run_checks(include_deployment_checks=True)

    assert [one.id for one in messages if one.obj == f"Job {job.name!r}"] == ids

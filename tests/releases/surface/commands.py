"""Facts of the management commands: their arguments, and the keys of the JSON that they print."""

from __future__ import annotations

import dataclasses
import json
from contextlib import suppress
from datetime import timedelta
from io import StringIO
from pkgutil import resolve_name

from django.core.management import BaseCommand, call_command, get_commands, load_command_class
from django.utils import timezone

from .python_api import PACKAGE

#: Arguments for each form of a command's JSON, in the order in which they run. ``{job}`` is the id
#: of a job that has failed once. A new command with ``--json`` needs a line here.
EXAMPLES = {
    "pgjobs_health": [""],
    "pgjobs_capacity": ["10"],
    "pgjobs_doctor": [""],
    "pgjobs_explain": [""],
    "pgjobs_groups": [""],
    "pgjobs_list": [""],
    "pgjobs_show": ["{job}"],
    "pgjobs_stats": [""],
    "pgjobs_why": ["{job}"],
    "pgjobs_schedules": ["", "--cron @daily", "--diff"],
    "pgjobs_drain": ["host", "host --undo"],
    "pgjobs_limit": ["api --concurrency 2 --per-period 5"],
    "pgjobs_breaker": ["probe bank", "close bank", "open bank"],
    "pgjobs_tenant": ["7 --cap 2", "7 --offboard"],
    "pgjobs_encrypt": ["", "--dry-run"],
    "pgjobs_sweep": [""],
    "pgjobs_environment": [""],
    "pgjobs_pause": ["default"],
    "pgjobs_resume": ["default"],
    "pgjobs_enqueue": ["fail --at 1h"],
    "pgjobs_move": ["{job} --to-queue default", "--all --to-queue default --dry-run"],
    "pgjobs_reschedule": ["{job}"],
    "pgjobs_cancel": ["{job}", "--all --dry-run", "--all --background"],
    "pgjobs_redrive": ["{job}", "--all --dry-run", "--all --background"],
    "pgjobs_purge": ["{job}", "--all --dry-run", "--all --background --no-input"],
    "pgjobs_erase": ["--tag customer", "--tag customer --dry-run"],
}

#: Commands that need Celery, several databases or a copy, and the dataclass that they print.
DATACLASSES = {
    "pgjobs_adopt_copy": ("", "operations.copies.Adoption"),
    "pgjobs_celery_report": ("tasks[].", "celery.moving.differences.TaskReport"),
    "pgjobs_import_beat": ("[].", "celery.moving.periodic_tasks.ImportedTask"),
    "pgjobs_move_tenant": ("", "operations.actions.tenant_moves.Moved"),
}


def facts():
    names = [name for name, app in get_commands().items() if app == PACKAGE]
    arguments = {fact for name in names for fact in _argument_facts(name)}
    yield from arguments
    flags = {name: ["--json"] for name in names if f"command {name} --json" in arguments}
    unknown = flags.keys() - EXAMPLES.keys() - DATACLASSES.keys()
    assert not unknown, f"Add {sorted(unknown)} to EXAMPLES in {__name__}."
    yield from _json_facts({"pgjobs_health": [], **flags})


def _argument_facts(name):
    common = {action.dest for action in BaseCommand().create_parser("", "")._actions}
    parser = load_command_class(PACKAGE, name).create_parser("", name)
    own = [action for action in parser._actions if action.dest not in common]
    required = []
    for index, action in enumerate(action for action in own if not action.option_strings):
        yield f"command {name} #{index}"
        if action.nargs in {"*", "+"}:
            yield f"command {name} #{index} repeats"
        # Not action.required, whose value for "*" depends on the version of Python.
        if action.nargs not in {"*", "?"}:
            required.append(f"#{index}")
    for action in own:
        for flag in action.option_strings:
            yield f"command {name} {flag}" + ("" if action.nargs == 0 else " VALUE")
            yield from (f"command {name} {flag}={choice}" for choice in action.choices or ())
        required += action.option_strings[:1] if action.required else []
    yield f"call manage.py:{name}({', '.join(required)})"


def _json_facts(flags):
    job_id = _fill_tables()
    for name in filter(flags.__contains__, EXAMPLES):
        for example in EXAMPLES[name]:
            out = StringIO()
            # Health checks exit with 1 on this database.
            with suppress(SystemExit):
                call_command(name, *example.format(job=job_id).split(), *flags[name], stdout=out)
            mode = "".join(f":{word}" for word in example.split() if word.startswith("--"))
            yield from (f"json {name}{mode} {key}" for key in _keys(json.loads(out.getvalue())))
    for name in flags.keys() & DATACLASSES.keys():
        prefix, path = DATACLASSES[name]
        fields = dataclasses.fields(resolve_name(f"{PACKAGE}.{path}"))
        yield from (f"json {name} {prefix}{field.name}" for field in fields)


def _keys(value, path=""):
    if isinstance(value, list):
        for item in value:
            yield from _keys(item, f"{path}[]")
    elif isinstance(value, dict):
        for key, item in value.items():
            inner = f"{path}.{key}" if path else key
            yield inner
            yield from _keys(item, inner)


def _fail():
    raise ConnectionError


def _fill_tables():
    """Write a row for each list in the JSON, because an empty list shows no keys."""
    # They need the apps to be loaded.
    import django_pgjobs
    from django_pgjobs.models import JobWorker, Limit
    from django_pgjobs.operations import open_breaker, put_schedule
    from django_pgjobs.testing import run_jobs

    job = django_pgjobs.job(name="fail", breaker="bank", backoff=timedelta(hours=1))(_fail)
    failed = job.enqueue()
    run_jobs(raise_errors=False)
    job.enqueue()
    open_breaker("bank")
    now = timezone.now()
    late = put_schedule(job, name="late", cron="@daily")
    type(late).objects.update(next_run_at=now - timedelta(days=1))
    JobWorker.objects.create(
        worker_id="host:1",
        hostname="host",
        pid=1,
        queues=["default"],
        concurrency=1,
        started_at=now,
        heartbeat_at=now,
    )
    Limit.objects.create(name="api", at_a_time=1)
    return failed.id

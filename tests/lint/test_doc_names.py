"""Every setting, option and command that the docs name exists."""

from __future__ import annotations

import ast
import dataclasses
import inspect
import re
import textwrap
from contextlib import suppress
from functools import cache
from typing import get_overloads

import pytest
from django.conf import global_settings
from django.core.management import get_commands, load_command_class

from django_pgjobs import job
from django_pgjobs.conf import PgJobsSettings
from django_pgjobs.producer.options import EnqueueValues
from tests.docs.blocks import DOCS

ROOT = DOCS.parent
PAGES = sorted(page for page in DOCS.rglob("*.md") if "_build" not in page.parts)
OLDER = DOCS / "reference/older-releases.md"
SETTINGS = {field.name.upper() for field in dataclasses.fields(PgJobsSettings)}
OPTIONS = {
    "job": {name for form in get_overloads(job) for name in inspect.signature(form).parameters},
    "using": set(EnqueueValues.__annotations__),
}
#: Names that are rightly absent from the package's source.
OTHER_NAMES = {
    # Settings of other software.
    "CELERY_BROKER_TRANSPORT_OPTIONS",
    "CELERY_RESULT_BACKEND",
    "CONN_HEALTH_CHECKS",
    "DISABLE_SERVER_SIDE_CURSORS",
    "IGNORE_RECIPIENT_STATUS",
    "NEW_RELIC_OPENTELEMETRY_ENABLED",
    "PROMETHEUS_MULTIPROC_DIR",
    "PUBLIC_SCHEMA_NAME",
    "Q_CLUSTER",
    "SCRIPT_NAME",
    "SHARED_APPS",
    "TENANT_APPS",
    # Options of an outbox target, which the source has in lowercase.
    "EXCHANGE_TYPE",
    "TRANSPORT_OPTIONS",
    # The example of a misspelling.
    "PG_JOBS",
}


@cache
def known_words():
    words = SETTINGS | OTHER_NAMES | set(dir(global_settings)) | set(get_commands())
    for path in (ROOT / "django_pgjobs").rglob("*"):
        if path.suffix in {".py", ".sql"}:
            words.update(re.findall(r"\w+", path.read_text(encoding="utf-8")), [path.stem])
    return words


@cache
def flags_of(command):
    parser = load_command_class("django_pgjobs", command).create_parser("manage.py", command)
    return {flag for action in parser._actions for flag in action.option_strings}


def python_nodes(text):
    """Yield the syntax nodes of the Python blocks, and of the inline code that is Python."""
    blocks = re.findall(r"```python\n(.*?)```", text, re.S)
    spans = re.findall(r"`[@.]?([^`\n]+)`", text)
    for code in blocks + spans:
        with suppress(SyntaxError):
            yield from ast.walk(ast.parse(textwrap.dedent(code).replace("…", "...")))


def unknown_settings(text):
    named = set(re.findall(r"""PGJOBS\[["'](\w+)""", text))
    for table in re.findall(r"^\| Key \| (?:Set it to|Default) .*\n((?:\|.*\n)+)", text, re.M):
        for row in table.splitlines():
            named.update(re.findall(r"`(\w+)`", row.split("|")[1]))
    for node in python_nodes(text):
        match node:
            case (
                ast.Assign(targets=[ast.Name("PGJOBS")], value=ast.Dict(keys))
                | ast.keyword(arg="PGJOBS", value=ast.Dict(keys))
            ):
                named.update(key.value for key in keys if isinstance(key, ast.Constant))
    return named - SETTINGS


def unknown_options(text):
    unknown = set()
    for node in python_nodes(text):
        match node:
            case ast.Call(func=ast.Name(name) | ast.Attribute(attr=name)) if name in OPTIONS:
                unknown |= {keyword.arg for keyword in node.keywords if keyword.arg} - OPTIONS[
                    name
                ]
    return unknown


def unknown_commands_and_flags(text):
    commands = set(get_commands())
    unknown = set(re.findall(r'(?:manage\.py |call_command\(")(pgjobs_\w+)', text)) - commands
    lines = text.replace("\\\n", " ")
    for command, arguments in re.findall(r"\b(pgjobs_\w+) ([^`|;&#\n]*)", lines):
        if command in commands:
            unknown |= set(re.findall(r"--\w[\w-]*", arguments)) - flags_of(command)
    return unknown


def unknown_words(text):
    """A bare name may be a constant or a table, so it only has to occur in the source."""
    return set(re.findall(r"`([A-Z]+_[A-Z0-9_]+|pgjobs_\w+)[` ]", text)) - known_words()


def unknown_names(text):
    return (
        unknown_settings(text)
        | unknown_options(text)
        | unknown_commands_and_flags(text)
        | unknown_words(text)
    )


@pytest.mark.parametrize(
    "page",
    [*(page for page in PAGES if page != OLDER), ROOT / "README.md", ROOT / "CHANGELOG.md"],
    ids=lambda page: str(page.relative_to(ROOT)),
)
def test_a_page_names_only_what_exists(page):
    # The tasks of django.tasks have a using() of their own.
    allowed = {"backend", "queue_name"} if page.name == "django-tasks.md" else set()

    assert unknown_names(page.read_text(encoding="utf-8")) - allowed == set()


def test_the_older_upgrade_steps_name_only_what_exists_or_is_listed_as_removed():
    text = OLDER.read_text(encoding="utf-8")
    sections = re.findall(r"^## Removed .*?(?=^#|\Z)", text, re.M | re.S)
    first_cells = re.findall(r"^\|([^|]*)", "".join(sections), re.M)
    removed = set(re.findall(r"`(\w+)", "".join(first_cells)))

    assert unknown_names(text) - removed == set()
    assert removed & SETTINGS == set()


@pytest.mark.parametrize(
    ("template", "right", "wrong"),
    [
        ("| Key | Set it to |\n|---|---|\n| `%s` | Get alerts |\n", "ALERT_EMAILS", "ALERTS"),
        ('Set `PGJOBS["%s"]`.', "CONCURRENCY", "THREADS"),
        ('```python\nPGJOBS = {"%s": 4}\n```', "CONCURRENCY", "THREADS"),
        ("Lower `%s`.", "SHUTDOWN_TIMEOUT", "SHUTDOWN_PATIENCE"),
        ("Declare `@job(%s=…)`.", "max_attempts", "retries"),
        ("```python\nsend.using(%s=5).enqueue()\n```", "delay", "countdown"),
        ("$ python manage.py %s", "pgjobs_worker", "pgjobs_work"),
        ("Run `pgjobs_worker %s`.", "--maintain", "--beat"),
    ],
)
def test_a_wrong_name_is_found(template, right, wrong):
    assert unknown_names(template % right) == set()
    assert unknown_names(template % wrong) == {wrong}

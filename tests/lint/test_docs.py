"""The reference has an entry for everything that a user can name."""

from __future__ import annotations

import argparse
import ast
import dataclasses
import inspect
import re
from datetime import timedelta
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import get_overloads

import pytest
from django.apps import apps
from django.core.management import load_command_class
from django.core.management.base import BaseCommand
from django.dispatch import Signal

import django_pgjobs
from django_pgjobs import signals
from django_pgjobs.conf import PgJobsSettings
from django_pgjobs.exceptions import PgJobsError
from django_pgjobs.producer.options import EnqueueOptions, EnqueueValues
from django_pgjobs.states import TRANSITIONS, JobStatus, Outcome
from tests.docs.blocks import DOCS, blocks_of, rows
from tools.reference import PAGES as GENERATED
from tools.reference import render

PACKAGE = Path(django_pgjobs.__file__).parent
PAGES = sorted(page for page in DOCS.rglob("*.md") if "_build" not in page.parts)
README = DOCS.parent / "README.md"
CHANGELOG = DOCS.parent / "CHANGELOG.md"
FOR_CONTRIBUTORS = [DOCS.parent / "CONTRIBUTING.md", DOCS.parent / "tests/README.md"]


def name_of(page):
    return str(page.relative_to(DOCS.parent))


def reference(name):
    return (DOCS / "reference" / f"{name}.md").read_text(encoding="utf-8")


def own_options(command):
    """Return the options of a command that are not Django's."""
    parser = load_command_class("django_pgjobs", command).create_parser("manage.py", command)
    common = BaseCommand().create_parser("manage.py", "common")
    known = {option for action in common._actions for option in action.option_strings}
    return {
        option
        for action in parser._actions
        if not isinstance(action, argparse._HelpAction)
        for option in action.option_strings
        if option not in known
    }


def commands():
    folder = PACKAGE / "management" / "commands"
    return sorted(file.stem for file in folder.glob("pgjobs_*.py"))


def subclasses(cls):
    for subclass in cls.__subclasses__():
        yield subclass
        yield from subclasses(subclass)


@pytest.mark.parametrize("field", dataclasses.fields(PgJobsSettings), ids=lambda field: field.name)
def test_each_setting_is_described_with_its_default(field):
    row = rows(reference("settings"))[field.name.upper()]

    assert eval(row[1], {"timedelta": timedelta}) == field.default  # noqa: S307 - our own page
    assert row[2]


@pytest.mark.parametrize("page", [*PAGES, README], ids=name_of)
def test_no_example_needs_a_setting_that_its_page_has_not_assigned(page):
    before_assignment, _, _ = page.read_text(encoding="utf-8").partition("\nPGJOBS = {")

    assert re.findall(r"PGJOBS(?:\[.\w+.\])? \|=|PGJOBS\[.\w+.\] = ", before_assignment) == []


def check_option(row, default):
    """A default that only means "not given" must be described by its effect."""
    name, described_default, description = row
    if default in (None, (), ...):
        assert described_default not in {"", "None", "()", "..."}, name
    else:
        assert eval(described_default, {"timedelta": timedelta}) == default  # noqa: S307
    assert re.match(r"(?!See )[A-Z].*\.$", description), name


def test_each_option_of_a_declaration_is_described_with_its_default():
    _, declaring, *_ = reference("options").split("\n## ")
    described = rows(declaring)
    (signature,) = [
        signature
        for signature in map(inspect.signature, get_overloads(django_pgjobs.job))
        if "queue" in signature.parameters
    ]

    # Python 3.13 takes the indentation away itself.
    docstring = inspect.cleandoc(django_pgjobs.job.__doc__)

    for name, parameter in signature.parameters.items():
        check_option(described[name], parameter.default)
        assert f"\n    {name}: " in docstring or f"``{name}`` is" in docstring


def test_each_option_of_an_enqueue_is_described_with_its_default():
    _, _, using, _ = reference("options").split("\n## ")
    described = rows(using)
    fields = dataclasses.fields(EnqueueOptions)

    for field in fields:
        check_option(described[field.name], field.default)
    assert set(described) == {"Option", *EnqueueValues.__annotations__}
    assert set(EnqueueValues.__annotations__) == {field.name for field in fields}


@pytest.mark.parametrize("command", commands())
def test_each_command_and_option_is_described(command):
    page = reference("commands")
    section = re.split(r"^## ", page, flags=re.MULTILINE)
    (text,) = [part for part in section if part.startswith(f"{command}\n")]
    (common,) = [part for part in section if part.startswith("Common options\n")]

    described = {name for name in rows(text) if name.startswith("--")}
    _, _, listing = text.partition("[Common options]")
    listed = set(re.findall(r"`(--[\w-]+)`", listing))

    assert listed <= set(rows(common))
    # Those are described once, for all.
    assert described | listed == own_options(command) - {"--shard", "--noinput"}


def test_each_check_is_described():
    sources = [path.read_text(encoding="utf-8") for path in PACKAGE.rglob("*.py")]
    ids = {found for source in sources for found in re.findall(r"pgjobs\.[EW]\d{3}", source)}

    assert ids == {name for name in rows(reference("checks")) if name.startswith("pgjobs.")}


def test_each_exception_is_described_with_its_base():
    described = rows(reference("exceptions"))
    exceptions = {
        cls.__name__: cls
        for cls in {PgJobsError, *subclasses(PgJobsError)}
        # Mail has a private one, which exists only if another test has imported it.
        if cls.__module__.startswith("django_pgjobs.") and cls.__name__ != "DroppedAttribute"
    }

    assert {name for name in described if name in exceptions} == set(exceptions)
    for name, cls in exceptions.items():
        assert described[name][1] == cls.__bases__[0].__name__


def test_each_permission_is_described():
    permissions = {
        f"django_pgjobs.{codename}"
        for model in apps.get_app_config("django_pgjobs").get_models()
        for codename, _ in model._meta.permissions
    }
    described = rows(reference("permissions"))

    assert {name for name in described if name.startswith("django_pgjobs.")} == permissions


@pytest.mark.parametrize("page", GENERATED, ids=lambda page: page.stem)
def test_the_generated_pages_are_up_to_date(page):
    assert page.read_text(encoding="utf-8") == render(page), "Run make reference."


def test_each_signal_is_described():
    names = {name for name, value in vars(signals).items() if isinstance(value, Signal)}

    assert set(re.findall(r"^## `(\w+)`$", reference("signals"), re.M)) == names


def test_each_table_is_described():
    migrations = (PACKAGE / "migrations" / "sql").glob("*.up.sql")
    sources = [path.read_text(encoding="utf-8") for path in migrations]
    tables = {
        name
        for source in sources
        for name in re.findall(r"^CREATE (?:UNLOGGED )?TABLE (\w+) \(", source, re.M)
    }

    assert tables - set(rows(reference("schema"))) == set()


def test_the_transitions_are_those_of_the_code():
    states, _, _ = reference("states").partition("\n## ")
    described = rows(states)

    for status in JobStatus:
        found = re.findall(r"`?(\w+)`?", described[status.value][2])
        wanted = {to.value for to in TRANSITIONS[status]}
        assert {word for word in found if word in JobStatus.values} == wanted, status


def test_each_outcome_is_described():
    assert set(Outcome.values) <= set(rows(reference("states")))


@pytest.mark.parametrize(
    "prefix", ["", "celery.", "models.", "monitoring.", "operations.", "outbox.", "testing."]
)
def test_each_public_name_is_described(prefix):
    exported = import_module(f"django_pgjobs.{prefix}".rstrip(".")).__all__
    page = reference("api")

    assert [name for name in exported if f"\n### `{prefix}{name}`\n" not in page] == []


def python_sources():
    """Return the code that users copy: the blocks of the docs, and the example project."""
    blocks = [(page, block) for page in [*PAGES, README] for block in blocks_of(page)]
    files = (DOCS.parent / "example_project").rglob("*.py")
    return [(page, block.code) for page, block in blocks if block.language == "python"] + [
        (file, file.read_text(encoding="utf-8")) for file in files
    ]


def test_the_docs_and_the_example_import_only_public_names():
    public = {name for name in rows(reference("api")) if name.startswith("django_pgjobs")}
    imports = [
        (file.name, node.module, alias.name)
        for file, code in python_sources()
        for node in ast.walk(ast.parse(code, file.name))
        if isinstance(node, ast.ImportFrom) and (node.module or "").startswith("django_pgjobs")
        for alias in node.names
    ]

    def is_public(module, name):
        found = import_module(module)
        exported = getattr(found, "__all__", vars(found))
        return f"{module}.{name}" in public or (module in public and name in exported)

    assert len(imports) > 100
    assert [one for one in imports if not is_public(*one[1:])] == []


def test_the_docs_name_no_internal_module():
    layers = "arguments|cron|definitions|handler|parsing|producer|store|utils"
    internal = re.compile(rf"django_pgjobs\.(?:{layers})\b[\w.]*")
    # The steps for older releases name the imports to replace.
    pages = [page for page in (*PAGES, README) if page.stem != "older-releases"]

    assert [name for page in pages for name in internal.findall(page.read_text("utf-8"))] == []


@pytest.mark.parametrize("page", [*PAGES, README, CHANGELOG, *FOR_CONTRIBUTORS], ids=name_of)
def test_the_files_that_a_page_refers_to_exist(page):
    text = page.read_text(encoding="utf-8")
    targets = re.findall(r"\]\((?!https?:)([^)#\s]+)[^)]*\)", text)

    assert [target for target in targets if not (page.parent / target).exists()] == []


@cache
def anchors_of(page):
    text = re.sub(r"(?ms)^```.*?^```", "", page.read_text(encoding="utf-8"))
    titles = re.findall(r"(?m)^#+ (.*)", text)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


@pytest.mark.parametrize("page", [*PAGES, README, CHANGELOG, *FOR_CONTRIBUTORS], ids=name_of)
def test_the_sections_that_a_page_refers_to_exist(page):
    links = re.findall(r"\]\(((?!https?:)[^)#\s]*)#([^)]+)\)", page.read_text(encoding="utf-8"))

    assert [
        (path, anchor)
        for path, anchor in set(links)
        if anchor not in anchors_of(page.parent / path if path else page)
    ] == []


def test_the_guides_and_the_changelog_stay_short():
    guides = [page for page in PAGES if page.parent.name in {"start", "guide", "operate"}]
    limits = dict.fromkeys(guides, 1200) | {DOCS / "guide/durable-steps.md": 1500, CHANGELOG: 1500}

    assert [
        name_of(page)
        for page, limit in limits.items()
        if len(page.read_text(encoding="utf-8").split()) > limit
    ] == []


def test_pages_are_plain_markdown():
    """A code host doesn't render Sphinx directives and roles. The index needs its toctrees."""
    markup = re.compile(r"^```\{(?!toctree).*|^:::.*|\{[a-z]+\}`[^`\s]+`", re.M)

    assert [(p.name, one) for p in PAGES for one in markup.findall(p.read_text("utf-8"))] == []


@pytest.mark.parametrize("page", PAGES, ids=name_of)
def test_the_index_leads_to_each_page(page):
    index = DOCS / "index.md"

    assert page == index or f"]({page.relative_to(DOCS)})" in index.read_text(encoding="utf-8")

"""Facts that a project uses by name: settings, options, fields, permissions, URLs and metrics."""

from __future__ import annotations

import dataclasses
import re
from importlib import import_module
from inspect import Parameter
from pathlib import Path
from pkgutil import resolve_name

from django.apps import apps
from django.contrib import admin
from django.db import connection

from .python_api import PACKAGE, signature_facts

#: The dataclass whose fields are the options of each function.
OPTIONS = {
    "job": "definitions.definition.JobDefinition",
    "using": "producer.options.EnqueueOptions",
    "schedule": "definitions.schedules.ScheduleOptions",
}


def facts():
    yield from (f"setting {name.upper()}" for name in _init_fields("conf.PgJobsSettings"))
    for source in (_options, _models, _admin, _pages, _metrics, _names_in_source, _sql_function):
        yield from source()


def _init_fields(path):
    fields = dataclasses.fields(resolve_name(f"{PACKAGE}.{path}"))
    return {field.name for field in fields if field.init}


def _options():
    for function, path in OPTIONS.items():
        yield from (f"option {function} {name}" for name in _init_fields(path) - {"function"})


def _models():
    for model in apps.get_app_config(PACKAGE).get_models():
        if model.__module__ == f"{PACKAGE}.models.internal":
            continue
        yield from (f"field {model.__name__}.{field.name}" for field in model._meta.fields)
        names = [f"{verb}_{model._meta.model_name}" for verb in model._meta.default_permissions]
        names += [name for name, _label in model._meta.permissions]
        yield from (f"permission {PACKAGE}.{name}" for name in names)


def _admin():
    for model in filter(admin.site.is_registered, apps.get_app_config(PACKAGE).get_models()):
        page, name = admin.site.get_model_admin(model), model._meta.model_name
        for action in [*(page.actions or ()), *getattr(page, "direct_actions", ())]:
            yield f"action {name} {action}"
        yield from (f"url admin:{url.name} {name}/{url.pattern}" for url in page.urls if url.name)


def _pages():
    """Yield the URLs and template tags for a project's own pages."""
    urls = import_module(f"{PACKAGE}.urls")
    yield from (f"url {urls.app_name}:{url.name} {url.pattern}" for url in urls.urlpatterns)
    library = import_module(f"{PACKAGE}.templatetags.pgjobs").register
    yield from (f"tag pgjobs {name}" for name in [*library.tags, *library.filters])


def _metrics():
    for family in resolve_name(f"{PACKAGE}.monitoring.prometheus.HealthCollector")().describe():
        name = f"{family.name}_total" if family.type == "counter" else family.name
        yield f"metric {name} {family.type}"
        yield from (f"metric {name} label {label}" for label in family._labelnames)


def _names_in_source():
    for file in Path(apps.get_app_config(PACKAGE).path).rglob("*.py"):
        source = file.read_text(encoding="utf-8")
        yield from (f"check {name}" for name in re.findall(r'"(pgjobs\.[EW]\d+)"', source))
        yield from (f"logger {name}" for name in re.findall(r'getLogger\("([\w.]+)"', source))


def _sql_function():
    with connection.cursor() as cursor:
        cursor.execute(
            "SELECT proname, proargnames, pronargs - pronargdefaults FROM pg_proc "
            "WHERE proname IN ('pgjobs_enqueue', 'pgjobs_key')"
        )
        functions = cursor.fetchall()
    for function, names, required in functions:
        defaults = [Parameter.empty] * required + [None] * (len(names) - required)
        parameters = [
            Parameter(name, Parameter.POSITIONAL_OR_KEYWORD, default=default)
            for name, default in zip(names, defaults, strict=True)
        ]
        yield from signature_facts(f"sql:{function}", parameters)

"""Facts of the Python API: documented import paths, members of classes, and parameters.

Only what the package defines counts. What it inherits from Django or the standard library differs
between their versions.
"""

from __future__ import annotations

import dataclasses
import dis
import inspect
import re
from enum import Enum
from functools import cached_property
from importlib import import_module
from itertools import pairwise
from pkgutil import resolve_name
from typing import get_overloads

from asgiref.sync import iscoroutinefunction
from django.db import models
from django.dispatch import Signal

PACKAGE = "django_pgjobs"

#: Modules whose ``__all__`` is public, or else all of their classes and signals.
PUBLIC_MODULES = (
    "",
    ".exceptions",
    ".models",
    ".signals",
    ".states",
)

#: Dataclasses that programs receive and do not make. The reference shows only their fields.
FIELDS_ONLY = {"EnqueueOptions", "ErrorGroup", "JobDefinition", "PreparedJob", "ScheduleOptions"}

_HEADING = re.compile(r"^### `([\w.]+)`$", re.MULTILINE)
_IMPORT = re.compile(rf"from ({PACKAGE}[\w.]*) import (\([^)]+\)|[\w, ]+)")
_DOTTED = re.compile(rf'("?)\b({PACKAGE}(?:\.\w+)+)')
_MISSING = object()


def documented_paths(checkout):
    """Return the dotted paths that the package exports, or that its docs and example use."""
    paths = {path for module in PUBLIC_MODULES for path in _exports(PACKAGE + module)}
    pages = [page for page in (checkout / "docs").rglob("*.md") if "_build" not in page.parts]
    for file in [checkout / "README.md", *pages, *(checkout / "example_project").rglob("*.py")]:
        text = file.read_text(encoding="utf-8")
        paths.update(_imported_paths(text), _mentioned_paths(text))
        if file.name == "api.md":
            paths.update(_heading_paths(text))
    return paths


def facts(paths):
    """Yield the facts of those paths that can be imported."""
    for path in paths:
        found = _resolve(path)
        if found is _MISSING:
            continue
        yield f"import {path}"
        if inspect.isclass(found):
            yield from _class_facts(path, found)
        elif inspect.isfunction(found):
            yield from _function_facts(path, found)


def signature_facts(subject, parameters, *, verb="call"):
    """Yield the facts of a list of ``inspect.Parameter``."""
    required = []
    for index, one in enumerate(parameters):
        if one.name.startswith("_"):
            continue
        # Callers cannot use the name of a positional-only parameter, so it may change.
        name = f"#{index}" if one.kind is one.POSITIONAL_ONLY else one.name
        if one.kind is one.VAR_POSITIONAL:
            yield f"position {subject} *"
        elif one.kind is one.VAR_KEYWORD:
            yield f"keyword {subject} **"
        elif one.default is one.empty:
            required.append(name)
        if one.kind in {one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD}:
            yield f"position {subject} {index} {name}"
        if one.kind in {one.POSITIONAL_OR_KEYWORD, one.KEYWORD_ONLY}:
            yield f"keyword {subject} {name}"
    yield f"{verb} {subject}({', '.join(required)})"


def _exports(name):
    module = import_module(name)
    names = getattr(module, "__all__", None) or [
        key
        for key, value in vars(module).items()
        if isinstance(value, Signal) or (inspect.isclass(value) and _is_ours(value))
    ]
    return [f"{name}.{key}" for key in names if not key.startswith("_")]


def _heading_paths(text):
    return [f"{PACKAGE}.{path}" for path in _HEADING.findall(text)]


def _imported_paths(text):
    for module, names in _IMPORT.findall(text):
        yield from (f"{module}.{name}" for name in re.findall(r"(\w+)(?: as \w+)?", names))


def _mentioned_paths(text):
    """Yield dotted paths in settings and prose. A module counts only if it is in quotes."""
    for quote, path in _DOTTED.findall(text):
        if quote or not inspect.ismodule(_resolve(path)):
            yield path


def _resolve(path):
    try:
        return resolve_name(path)
    except (AttributeError, ImportError):
        return _MISSING


def _is_ours(value):
    return getattr(value, "__module__", "").startswith(PACKAGE)


def _class_facts(path, cls):
    if issubclass(cls, Enum):
        yield from (f"value {path}.{name} {one.value}" for name, one in cls.__members__.items())
        return
    if path.rpartition(".")[2] in FIELDS_ONLY:
        names = [one.name for one in dataclasses.fields(cls) if one.init]
        yield from (f"attribute {path}.{name}" for name in names if name[0] != "_")
        return
    if issubclass(cls, BaseException):
        yield from (f"base {path} {base.__name__}" for base in cls.__mro__[1:-1])
    if issubclass(cls, models.Model):
        yield from _method_facts(f"{path}.objects", type(cls.objects))
    if _is_ours(cls.__init__):
        yield from _function_facts(path, cls.__init__, skip=1)
    yield from _method_facts(path, cls)
    yield from (f"attribute {path}.{name}" for name in _attributes(cls) if name[0] != "_")


def _method_facts(path, cls):
    for name in dir(cls):
        member = inspect.getattr_static(cls, name, None)
        function = getattr(member, "__func__", member)
        if inspect.isfunction(function) and _is_ours(function) and not name.startswith("_"):
            skip = 0 if isinstance(member, staticmethod) else 1
            yield from _function_facts(f"{path}.{name}", function, skip=skip)


def _attributes(cls):
    """Yield annotated names, properties, and the attributes that a constructor sets."""
    for base in filter(_is_ours, cls.__mro__):
        yield from inspect.get_annotations(base)
        for name, member in vars(base).items():
            if isinstance(member, property | cached_property):
                yield name
        if _is_ours(base.__init__):
            for before, step in pairwise(dis.get_instructions(base.__init__)):
                # self.pool.size = 1 sets an attribute of another object.
                if step.opname == "STORE_ATTR" and before.opname != "LOAD_ATTR":
                    yield step.argval


def _function_facts(path, function, *, skip=0):
    verb = "await" if iscoroutinefunction(function) else "call"
    for variant in get_overloads(function) or [function]:
        parameters = list(inspect.signature(variant).parameters.values())
        yield from signature_facts(path, parameters[skip:], verb=verb)

"""The ``OPTIONS`` of a backend: defaults for all of its tasks, and options for single ones."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from django.conf import settings
from django.core.checks import Error

from ..adapters.compat import Task
from ..adapters.task_objects import is_chosen
from ..definitions.definition import JobDefinition
from ..definitions.registry import registry
from ..exceptions import DeclarationError
from ..handler.context import JobContext
from ..parsing import short_repr
from .tasks import JOB_OPTIONS, copy_task, find_task

#: The key in ``OPTIONS`` under which single tasks have their options, by path.
_TASKS: Final = "tasks"

#: Options only for single tasks. As defaults, they would merge or delay unintended tasks.
_PER_TASK_OPTIONS: Final = (
    *("queue", "priority", "unique_by", "unique_for", "concurrency", "limits", "breaker"),
    *("group_by", "tenant_by", "encrypt", "redact"),
)

#: Django's own options that the settings can override, and the attributes that a task has them in.
_ATTRIBUTES: Final = {"queue": "queue_name", "priority": "priority"}
_ENTRY_OPTIONS: Final = (*_ATTRIBUTES, *JOB_OPTIONS)

_BACKEND_WIDE_OPTIONS: Final = tuple(name for name in JOB_OPTIONS if name not in _PER_TASK_OPTIONS)


def resolve_options(task: Task[..., Any], options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options of a task's job.

    The task's entry in ``OPTIONS["tasks"]`` overrides its decorator, which overrides the defaults.
    """
    declared = {name: getattr(task, name, None) for name in JOB_OPTIONS}
    from_settings = options.get(_TASKS, {}).get(task.module_path, {})
    of_django = {"queue": task.queue_name, "priority": int(task.priority)}
    return of_django | _merge(options, {**declared, **from_settings})


def as_configured(task: Task[..., Any], options: Mapping[str, Any]) -> Task[..., Any]:
    """Return a task with the queue and priority from the settings, unless ``using`` chose them."""
    from_settings = options.get(_TASKS, {}).get(task.module_path, {})
    changes = {
        attribute: from_settings[option]
        for option, attribute in _ATTRIBUTES.items()
        if from_settings.get(option) is not None and not is_chosen(task, attribute)
    }
    return copy_task(task, **changes) if changes else task


def _merge(options: Mapping[str, Any], task_options: Mapping[str, Any]) -> dict[str, Any]:
    merged = {name: value for name, value in options.items() if name != _TASKS}
    merged |= {name: value for name, value in task_options.items() if value is not None}
    return merged


def find_problems(options: Mapping[str, Any]) -> list[str]:
    """Validate ``OPTIONS``, as far as that is possible without importing the tasks."""
    problems = [*_find_misplaced(options), *_find_malformed(options.get(_TASKS, {}))]
    return problems or list(_find_invalid(options))


def _find_misplaced(options: Mapping[str, Any]) -> Iterator[str]:
    for option in options:
        if option in _PER_TASK_OPTIONS:
            yield f"Set {option!r} for single tasks, in OPTIONS[{_TASKS!r}][path]."
        elif option not in (valid := (*_BACKEND_WIDE_OPTIONS, _TASKS)):
            yield f"Unknown option {option!r}. Valid options: {', '.join(valid)}."


def _find_malformed(entries: object) -> Iterator[str]:
    if not isinstance(entries, Mapping):
        yield f"OPTIONS[{_TASKS!r}] must be a dict by task path, not {short_repr(entries)}."
        return
    valid = ", ".join(_ENTRY_OPTIONS)
    for path, task_options in entries.items():
        if isinstance(path, str) and isinstance(task_options, Mapping):
            for option in sorted(task_options.keys() - _ENTRY_OPTIONS, key=str):
                yield f"Unknown option {option!r} for {path}. Valid options: {valid}."
        else:
            yield (
                f"OPTIONS[{_TASKS!r}] must map the path of a task to a dict of options, "
                f"not {short_repr(path)} to {short_repr(task_options)}."
            )


def _find_invalid(options: Mapping[str, Any]) -> Iterator[str]:
    for name, task_options in [("OPTIONS", {}), *options.get(_TASKS, {}).items()]:
        try:
            JobDefinition(name=name, function=_any_task, **_merge(options, task_options))
        except DeclarationError as error:
            # An invalid default would be reported again for every task.
            yield str(error)
            return


def _any_task(context: JobContext, /, **arguments: Any) -> None:
    """Stand in for a task whose parameters aren't known yet."""


def check_keys(alias: str) -> Iterator[Error]:
    """Refuse each option that is next to ``OPTIONS``, where it is ignored, and not inside."""
    for key in getattr(settings, "TASKS", {}).get(alias, ()):
        if (option := str(key).lower()) in {_TASKS, *_BACKEND_WIDE_OPTIONS}:
            yield Error(
                f"TASKS[{alias!r}] has {key!r} beside 'OPTIONS', where it has no effect.",
                hint=f"Move it to TASKS[{alias!r}]['OPTIONS'][{option!r}].",
                id="pgjobs.E060",
            )


def check_paths(alias: str, options: Mapping[str, Any]) -> Iterator[Error]:
    """Refuse each path in ``OPTIONS["tasks"]`` that names no task. Needs valid options."""
    for path in options.get(_TASKS, ()):
        # The task may be in one of JOB_MODULES.
        registry.discover()
        task = find_task(path)
        if task is not None and task.module_path == path:
            continue
        if task:
            hint = f"Use {task.module_path!r}, where the task is defined."
        else:
            hint = (
                "Check the spelling, and that its module can be imported and is in an "
                "installed app or in PGJOBS['JOB_MODULES']."
            )
        yield Error(
            f"TASKS[{alias!r}] has options for {path!r}, which is not the path of a task.",
            hint=hint,
            id="pgjobs.E060",
        )

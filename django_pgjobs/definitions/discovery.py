"""Autodiscovery: import the modules that declare jobs, so that all processes know the same ones.

That happens at two times:

- Each app's ``jobs`` module and ``PGJOBS["JOB_MODULES"]`` are imported at the end of startup. An
  error in them stops the process.
- The URLconf and the ``tasks`` modules are imported later, when the registry is first asked for a
  job that it lacks, or for all jobs. They belong to the project or to other libraries, and may
  need ``apps.ready``. We can't just try earlier, because a failed import can't always be repeated.
"""

from __future__ import annotations

import ast
import inspect
import logging
import re
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from importlib import import_module
from importlib.util import find_spec, resolve_name
from pathlib import Path
from textwrap import dedent
from traceback import walk_tb
from typing import Final

from django.apps import AppConfig, apps
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.utils.module_loading import autodiscover_modules, module_has_submodule

from ..utils.decimals import note_decimal_context
from .registry import FailedImport, Registry

logger: Final = logging.getLogger("django_pgjobs")

_DECLARATION: Final = re.compile(rb"django_pgjobs|\bcron\s*=")
_CRON: Final = re.compile(rb"\bcron\s*=|\bdjango_pgjobs\.commands\b")
_UNIQUE_FOR: Final = re.compile(rb"\bunique_for\s*=")

#: The argument of a call of ``import_job_modules`` that is waiting for the last app.
_postponed_job_modules: Final[list[Iterable[str]]] = []


def import_job_modules_last(config: AppConfig, job_modules: Iterable[str]) -> None:
    """Import the job modules after every app's ``ready()``. Call this from ``config.ready()``.

    A later app may still change what they import: modeltranslation adds fields to the models,
    which a ModelForm would miss. Django has no signal for the end of startup.
    """
    configs = list(apps.get_app_configs())
    if configs[-1] is config or apps.ready:
        import_job_modules(job_modules)
        return
    _postponed_job_modules[:] = [job_modules]
    for app in configs[configs.index(config) + 1 :]:
        _wrap_ready(app, job_modules, is_last=app is configs[-1])


def _wrap_ready(app: AppConfig, job_modules: Iterable[str], *, is_last: bool) -> None:
    """Wrap an app's ``ready()`` for one call. After the last app's, import the job modules."""
    ready = app.ready

    def ready_and_import() -> None:
        app.ready = ready  # type: ignore[method-assign]
        with _explaining_circular_imports(job_modules):
            _import_early_if_circular(app, job_modules)
            ready()
        if is_last:
            _postponed_job_modules.clear()
            # Import them even after an early import, whose error an app may have caught.
            import_job_modules(job_modules)

    app.ready = ready_and_import  # type: ignore[method-assign]


def _import_early_if_circular(app: AppConfig, job_modules: Iterable[str]) -> None:
    """Import an app's job modules first, if its ``ready()`` would hit a circular import."""
    names = [f"{app.name}.jobs"] if module_has_submodule(app.module, "jobs") else []
    names += [module for module in job_modules if module.startswith(f"{app.name}.")]
    for name in names:
        if name not in sys.modules and must_import_before_ready(app, name):
            import_module(name)


@contextmanager
def _explaining_circular_imports(job_modules: Iterable[str]) -> Iterator[None]:
    try:
        yield
    except (AttributeError, ImportError) as error:
        names = {*job_modules, *(f"{app.name}.jobs" for app in apps.get_app_configs())}
        frames = walk_tb(error.__traceback__)
        if any(frame.f_globals.get("__name__") in names for frame, _ in frames):
            error.add_note(
                "If this is a circular import that works when the job module is imported first, "
                "set PGJOBS['IMPORT_JOBS_EARLY'] = True."
            )
        raise


def import_job_modules(job_modules: Iterable[str]) -> None:
    """Import each app's ``jobs`` module, and then ``job_modules``.

    Raises:
        ImproperlyConfigured: one of ``job_modules`` can't be imported.
    """
    autodiscover_modules("jobs")
    for name in job_modules:
        try:
            import_module(name)
        except ImportError as error:
            raise ImproperlyConfigured(
                f"PGJOBS['JOB_MODULES'] lists {name!r}, which cannot be imported: {error}"
            ) from error
    # This is the last step of loading the project, which may have replaced the context.
    note_decimal_context()


def import_other_modules(registry: Registry) -> list[FailedImport] | None:
    """Import the URLconf and each app's ``tasks`` module. Log and return the failures.

    Returns None, and imports neither, while Django is starting.
    """
    if not apps.ready:
        if _postponed_job_modules:
            # A later app's ready() is asking for a job.
            import_job_modules(_postponed_job_modules.pop())
        return None
    urlconf = getattr(settings, "ROOT_URLCONF", None)
    # The URLconf comes first, as in a web process: circular imports may work only in that order.
    names = [urlconf] if urlconf and isinstance(urlconf, str) else []
    names += _list_tasks_modules()
    failures = []
    for name in names:
        try:
            registry.import_module(name)
        except (Exception, SystemExit) as error:
            may_declare = name == urlconf or _source_matches(name, _DECLARATION)
            failure = FailedImport(name, may_declare)
            failures.append(failure)
            logger.warning(
                "Could not import %s, so any jobs and schedules in it are unknown: %r",
                name,
                error,
                # Many packages have a tasks module for a queue that the project doesn't use.
                exc_info=failure.may_declare,
            )
    return failures


def has_cron_in_tasks_modules() -> bool:
    """Return whether a ``tasks`` module seems to declare a cron schedule, without importing it."""
    return any(_source_matches(name, _CRON) for name in _list_tasks_modules())


def has_unique_for_in_tasks_modules() -> bool:
    """Return whether a ``tasks`` module seems to declare ``unique_for``, without importing it."""
    return any(_source_matches(name, _UNIQUE_FOR) for name in _list_tasks_modules())


def has_tasks_modules() -> bool:
    """Return whether any app has a ``tasks`` module."""
    return bool(_list_tasks_modules())


def _list_tasks_modules() -> list[str]:
    return [
        f"{app.name}.tasks"
        for app in apps.get_app_configs()
        if module_has_submodule(app.module, "tasks")
    ]


def _source_matches(name: str, pattern: re.Pattern[bytes]) -> bool:
    """Return whether a module's or package's source matches a pattern, or can't be read."""
    spec = find_spec(name)
    if spec is None or spec.origin is None:
        return True
    folders = spec.submodule_search_locations or ()
    files = [
        Path(spec.origin),
        *(file for folder in folders for file in Path(folder).rglob("*.py")),
    ]
    try:
        return any(pattern.search(file.read_bytes()) for file in files)
    except OSError:
        return True


# Predict from an app's source whether its ``ready()`` would fail on a circular import.
#
# Catching the error and trying again would run the top of each module twice, and so connect its
# receivers twice. The prediction follows only unconditional imports within the app.


def must_import_before_ready(app: AppConfig, module: str) -> bool:
    """Return whether ``ready()`` would import ``module`` before a name that it needs exists."""
    ready = type(app).ready
    try:
        match ast.parse(dedent(inspect.getsource(ready))).body:
            case [ast.FunctionDef(body=body)]:
                package = ready.__globals__["__package__"]
                failing_chains = _ImportSimulator(app).run("", package, body)
                return any(module in chain for chain in failing_chains)
    except (AttributeError, ImportError, OSError, SyntaxError, TypeError, ValueError):
        # The source is missing, or has an error that the real import will report.
        pass
    return False


class _ImportSimulator:
    """Follows import statements in the order that Python would execute them."""

    def __init__(self, app: AppConfig) -> None:
        self._app = app
        self._visited = set(sys.modules)
        # For each partly imported module, the statements that have run and those that haven't.
        self._unfinished: dict[str, tuple[list[ast.stmt], list[ast.stmt]]] = {}

    def run(self, module: str, package: str, body: list[ast.stmt]) -> Iterator[list[str]]:
        """Yield the chain of partly imported modules at each import of a missing name."""
        for index, statement in enumerate(body):
            self._unfinished[module] = body[:index], body[index + 1 :]
            if isinstance(statement, ast.Import):
                for alias in statement.names:
                    yield from self._import(alias.name)
            elif isinstance(statement, ast.ImportFrom):
                source = resolve_name("." * statement.level + (statement.module or ""), package)
                for alias in statement.names:
                    yield from self._import(f"{source}.{alias.name}")
                    if self._is_bound_later(source, alias.name):
                        yield list(self._unfinished)
        self._unfinished.pop(module, None)

    def _import(self, module: str) -> Iterator[list[str]]:
        prefix = f"{self._app.name}."
        parent = module.rpartition(".")[0]
        if not module.startswith(prefix):
            return
        yield from self._import(parent)
        if module in self._visited:
            return
        self._visited.add(module)
        path = Path(self._app.path, *module.removeprefix(prefix).split("."))
        for file, package in ((path / "__init__.py", module), (path.with_suffix(".py"), parent)):
            if file.is_file():
                yield from self.run(module, package, ast.parse(file.read_bytes()).body)
                return

    def _is_bound_later(self, module: str, name: str) -> bool:
        """Return whether a partly imported module has yet to define this name."""
        before, after = self._unfinished.get(module, ([], []))
        return name in _bound_names(after) and {name, "*"}.isdisjoint(_bound_names(before))


def _bound_names(statements: list[ast.stmt]) -> Iterator[str]:
    for node in (node for statement in statements for node in ast.walk(statement)):
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            yield node.id
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            yield node.name
        elif isinstance(node, ast.alias):
            yield node.asname or node.name

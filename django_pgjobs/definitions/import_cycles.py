"""Predict from an app's source whether its ``ready()`` would fail on a circular import.

Catching the error and trying again would run the top of each module twice, and so connect its
receivers twice. The prediction follows only unconditional imports within the app.
"""

from __future__ import annotations

import ast
import inspect
import sys
from collections.abc import Iterator
from importlib.util import resolve_name
from pathlib import Path
from textwrap import dedent

from django.apps import AppConfig


def must_precede_ready(app: AppConfig, module: str) -> bool:
    """Return whether ``ready()`` would import ``module`` before a name that it needs exists."""
    ready = type(app).ready
    try:
        match ast.parse(dedent(inspect.getsource(ready))).body:
            case [ast.FunctionDef(body=body)]:
                package = ready.__globals__["__package__"]
                return any(module in chain for chain in _DryRun(app).run("", package, body))
    except (AttributeError, ImportError, OSError, SyntaxError, TypeError, ValueError):
        # The source is missing, or has an error that the real import will report.
        pass
    return False


class _DryRun:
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
        prefix, parent = f"{self._app.name}.", module.rpartition(".")[0]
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

"""The promises of the docs, as pure functions of a ``History``.

Each public function of these modules is a check. Its docstring is the promise, and it yields a
tuple of the enqueues, lives and runs involved in each violation.
"""

from __future__ import annotations

from inspect import isfunction

from tests.combinations.promises import delivery, dependencies, gates, keys, reports

PROMISES = [
    function
    for module in (delivery, keys, gates, dependencies, reports)
    for name, function in vars(module).items()
    if isfunction(function) and function.__module__ == module.__name__ and not name.startswith("_")
]

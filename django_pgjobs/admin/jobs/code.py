"""Generate Python code that enqueues a copy of a job, for pasting into a shell."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import date, time, timedelta
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from ...conf import get_settings
from ...definitions.definition import JobDefinition
from ...schema.job_columns import DECLARED, carried_fields

#: Longer calls are split over several lines.
_WIDTH: Final = 80

_IMPORTS: Final = {
    Decimal: "from decimal import Decimal",
    UUID: "from uuid import UUID",
    date: "import datetime",
    time: "import datetime",
    timedelta: "import datetime",
}


def format_enqueue_code(
    name: str,
    definition: JobDefinition | None,
    arguments: Mapping[str, Any],
    **options: Any,
) -> str:
    """Return code that enqueues a job. ``definition`` is None if the job is not registered."""
    defaults = {name: getattr(definition, name, None) for name in carried_fields(DECLARED)}
    defaults["queue"] = defaults["queue"] or get_settings().default_queue
    # Leave out the options that have their defaults. All empty values count as the same.
    options = {
        option: value
        for option, value in options.items()
        if value is not None and (value or None) != (defaults.get(option) or None)
    }
    imports = _needed_imports([*arguments.values(), *options.values()])
    if definition is None or not _is_importable(definition):
        imports.add("from django_pgjobs import enqueue")
        call = _format_call("enqueue", [repr(name), repr(dict(arguments))], options)
    else:
        function = definition.function
        imports.add(f"from {function.__module__} import {function.__name__}")
        using = ", ".join(f"{option}={value!r}" for option, value in options.items())
        target = function.__name__ + (f".using({using})" if using else "")
        call = _format_call(f"{target}.enqueue", [], arguments)
    if "zoneinfo.ZoneInfo" in call:
        imports.add("import zoneinfo")
    # "import x" before "from x import y", as isort has it.
    ordered = sorted(imports, key=lambda line: (line.startswith("from"), line))
    return "\n".join([*ordered, "", call])


def _format_call(function: str, positional: list[str], named: Mapping[str, Any]) -> str:
    arguments = [*positional, *(f"{name}={value!r}" for name, value in named.items())]
    if not all(name.isidentifier() for name in named):
        arguments = [f"**{dict(named)!r}"]
    line = f"{function}({', '.join(arguments)})"
    if len(line) <= _WIDTH:
        return line
    return "\n".join([f"{function}(", *(f"    {argument}," for argument in arguments), ")"])


def _is_importable(definition: JobDefinition) -> bool:
    return "." not in definition.function.__qualname__


def _needed_imports(value: Any) -> set[str]:
    if isinstance(value, list | dict | tuple | set | frozenset):
        parts = value.values() if isinstance(value, dict) else value
        return {line for part in parts for line in _needed_imports(part)}
    return {line for kind, line in _IMPORTS.items() if isinstance(value, kind)}

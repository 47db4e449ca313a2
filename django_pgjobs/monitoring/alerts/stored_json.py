"""Read the dataclasses of ledger.py from the JSON in which they are stored.

During a deploy, processes of different releases read each other's ledgers. So a field may be
missing, and there may be fields that this release doesn't know.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import fields
from datetime import datetime
from typing import Any


def read_record(record_class: Any, stored: dict[str, Any], nested: Mapping[str, type]) -> Any:
    """Build a dataclass from a JSON object. Fields whose names end in ``_at`` are times.

    ``nested`` maps the name of each field that holds another dataclass to that class.
    """
    names = [record_field.name for record_field in fields(record_class)]
    values = {name: stored[name] for name in names if name in stored}
    for name, value in values.items():
        if value and name in nested:
            values[name] = read_record(nested[name], value, nested)
        elif name.endswith("_at"):
            values[name] = read_time(value)
    return record_class(**values)


def read_time(text: str | None) -> datetime | None:
    """Return a stored time, or None if there is none."""
    return datetime.fromisoformat(text) if text else None

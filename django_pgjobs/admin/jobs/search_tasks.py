"""Search conditions for the arguments of Celery tasks.

A task's arguments are JSON inside a string. They are matched with a regular expression, because a
cast to jsonb would fail the whole search on one message with NaN or a NUL character.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Sequence
from typing import Any, Final

from django.db.models import Q
from django.db.models.fields.json import KeyTextTransform
from django.db.models.lookups import Regex

from ...celery.messages import TASK_ID

_STRING: Final = r'"(?:[^"\\]|\\.)*"'

#: Any JSON text that ends outside a string.
_TOKENS: Final = rf'(?:[^"]|{_STRING})*'

#: What follows the task's own arguments. It has those of the other tasks in a chain.
_EMBED: Final = r'\{"callbacks":'

#: kombu's wrapper around a date, a decimal or a UUID.
_WRAPPER: Final = r'(?:\{"__type__": ?"\w+", ?"__value__": ?(?:\{"hex": ?)?)?'


def has_task_id(text: str) -> Q:
    """Return the condition that a job is the Celery task with this id."""
    return Q(meta__contains={TASK_ID: text})


def has_task_argument(names: Sequence[str], values: Iterable[Any], starts: Iterable[str]) -> Q:
    """Return the condition that a task has one of these values, alone or in a list.

    Args:
        names: A keyword and the keys below it, or none for any argument.
        values: Whole values.
        starts: The beginnings of strings.
    """
    forms = [re.escape(json.dumps(value)) for value in values]
    forms += [re.escape(json.dumps(start)[:-1]) + '[^"]*"' for start in starts]
    keys = rf'\{{(?:[^"{{}}]|{_STRING})*'.join(f"{re.escape(json.dumps(one))}: ?" for one in names)
    in_list = rf'(?:\[(?:(?:[^]"[]|{_STRING})*, ?)?)?'
    before = f"{keys}{in_list}{_WRAPPER}" if names else "(?:[[,:] ?)"
    pattern = rf"^(?=\[){_TOKENS}{before}(?:{'|'.join(forms)})[],}}].*{_EMBED}"
    return Q(Regex(KeyTextTransform("body", "payload"), pattern), meta__has_key=TASK_ID)

"""The search on the Limits tab: which keys of a limit match the text.

A limit with ``per_tenant`` or ``by`` has a gate ``NAME/KEY`` for each key. A key's *parts* are its
tenant and the value of each argument as JSON, joined by commas. Only a search for the first part
can use an index.
"""

from __future__ import annotations

import json
from contextlib import suppress
from functools import partial
from typing import Final

from django.db.models import Model, Q

from ...conf import get_connection
from ...definitions.gates.limits import Limit
from ...models import ActiveJob
from ...models.internal import JobSeat, LimitOverride, LimitUse
from ...operations.actions.limit_keys import find_limit_declarations
from ...operations.typed_keys import read_keys
from ...schema.gate_names import LIMIT
from ...store.gates.overrides import may_override_keys
from ...utils.parsing import ParseError
from ..common.timeouts import with_timeout

#: The most keys that are taken from each table.
_FOUND_AT_MOST: Final = 100


def find_prefixes(name: str, text: str) -> list[str]:
    """Return the prefixes of a limit's gates in which a part of the key starts with ``text``."""
    declarations = find_limit_declarations(name)
    # The text as the beginning of a JSON string, without the closing quote.
    open_string = json.dumps(text, ensure_ascii=False).removesuffix('"')
    starts = {
        text,
        open_string,
        *(key for limit in declarations for key in _possible_keys(limit, text)),
    }
    prefixes = [f"{name}/{start}" for start in starts]
    has_several_parts = any(len(limit.by) + limit.per_tenant > 1 for limit in declarations)
    if has_several_parts:
        # No index serves this search, so its timeout must not hide the other results.
        prefixes += with_timeout(partial(_search_later_parts, name, starts)) or []
    return prefixes


def _possible_keys(limit: Limit, text: str) -> set[str]:
    """Return how ``text`` would be stored as the value of each of the limit's ``by`` arguments."""
    keys: set[str] = set()
    for argument in limit.by:
        with suppress(ParseError):
            keys.update(read_keys(limit, argument, text))
    return keys


def _search_later_parts(name: str, starts: set[str]) -> list[str]:
    """Return the gates in which a key part other than the first begins with one of ``starts``."""
    columns: dict[type[Model], str] = {ActiveJob: "held_by", JobSeat: "gate", LimitUse: "gate"}
    if may_override_keys(get_connection()):
        columns[LimitOverride] = "gate"
    gates: set[str] = set()
    for model, column in columns.items():
        in_limit = Q((f"{column}__startswith", f"{LIMIT}{name}/"))
        has_part = Q(*((f"{column}__contains", f",{start}") for start in starts), _connector=Q.OR)
        matches = model._default_manager.filter(in_limit, has_part).values_list(column, flat=True)
        gates.update(matches.distinct()[:_FOUND_AT_MOST])
    return [gate.removeprefix(LIMIT) for gate in gates]

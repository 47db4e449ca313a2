"""Job metadata: tags, the project's own data, and the language, as one JSON text."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from ..conf import PgJobsSettings, find_function
from ..definitions.arguments.dict_order import with_order
from ..definitions.arguments.payloads import encode, encode_payload
from ..definitions.attempts.languages import current_language
from ..exceptions import InvalidOption, InvalidPayload
from ..sentry import TRACE_KEY, find_reporter
from .options import EnqueueOptions


def encode_meta(
    options: EnqueueOptions, own: Mapping[str, Any], conf: PgJobsSettings
) -> str | None:
    """Return a new job's meta, or None if it is empty. ``own`` holds the package's own entries.

    Raises:
        InvalidOption: the project's data can't be stored.
    """
    if (reporter := find_reporter()) and (headers := reporter.trace_headers()):
        own = {**own, TRACE_KEY: headers}
    if not (own or options.tags or options.meta or conf.meta_processors or conf.keep_language):
        # The common case, which allows the cheaper INSERT.
        return None
    meta = dict(own)
    if options.tags:
        meta["tags"] = options.tags
    if options.meta or conf.meta_processors:
        data = _collect(options, conf)
        if data:
            meta["data"] = _encodable(data, conf.max_payload_bytes)
    if conf.keep_language and (language := current_language()) is not None:
        meta["language"] = language
    return encode(meta) if meta else None


def meta_with_order(meta: str | None, order: str | None) -> str | None:
    """Return a job's JSON meta with ``order`` as the order of its payload's keys."""
    changed = with_order(None if meta is None else json.loads(meta), order)
    return None if changed is None else encode(changed)


def _collect(options: EnqueueOptions, conf: PgJobsSettings) -> dict[str, Any]:
    """Merge the data from all processors with the enqueue's own, which takes precedence."""
    data: dict[str, Any] = {}
    for path in conf.meta_processors:
        data.update(find_function("META_PROCESSORS", path)() or {})
    data.update(options.meta or {})
    return data


def _encodable(data: dict[str, Any], max_bytes: int) -> Any:
    try:
        return json.loads(encode_payload(data, max_bytes=max_bytes))
    except InvalidPayload as error:
        message = str(error).replace("The argument ", "The meta ", 1)
        raise InvalidOption(message.replace("The arguments take", "The meta takes", 1)) from None

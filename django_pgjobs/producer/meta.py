"""Job metadata: tags, the project's own data, and the language, as one JSON text."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from ..conf import PgJobsSettings, find_function
from ..definitions.arguments.payloads import encode, encode_payload
from ..definitions.attempts.languages import current_language
from ..exceptions import InvalidOption, InvalidPayload
from .options import EnqueueOptions


def encode_meta(
    options: EnqueueOptions, own: Mapping[str, Any], conf: PgJobsSettings
) -> str | None:
    """Return a new job's meta, or None if it is empty. ``own`` holds the package's own entries.

    Raises:
        InvalidOption: the project's data can't be stored.
    """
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

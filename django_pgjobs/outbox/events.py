"""Outbox events, in the CloudEvents 1.0 format."""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import datetime
from functools import cached_property
from typing import Any, Final

from django.core.serializers.json import DjangoJSONEncoder

from ..adapters.pickles import pickled_with
from ..definitions.tenancy.keys import resolve_tenant_key
from ..handler.faults import blaming
from ..parsing.tenants import TenantKey
from ..schema.faults import Fault

#: The content type of ``Event.as_json()``.
CONTENT_TYPE: Final = "application/cloudevents+json; charset=utf-8"


class _Encoder(DjangoJSONEncoder):
    def default(self, o: Any) -> Any:
        # Sorted, because the order of a set differs between processes.
        return sorted(o, key=self.encode) if isinstance(o, set | frozenset) else super().default(o)


@pickled_with("_tenant_key")
@dataclass(frozen=True, kw_only=True)
class Event:
    """An event to deliver to a target.

    Attributes:
        id: The id of the event's job, the same in every delivery. It can repeat after a failover
            or a restore, so receivers detect duplicates by ``id`` and ``time`` together.
        source: The system that published the event.
        type: What happened, such as ``orders.placed``.
        time: When the event was published, by the publishing process's clock.
        data: The event's payload.
        key: Events with the same key are delivered in the order in which they were committed.
        address: The destination within the target: a topic, a queue or a URL.
        uid: The same in every delivery, and never that of another event. Targets send it as the
            deduplication id of the message. Defaults to ``id``.
        tenant_id: The id of the tenant that it was published for, or 0. It is not sent.

    See: https://github.com/cloudevents/spec
    """

    id: str
    source: str
    type: str
    time: datetime
    data: Any
    key: str | None
    address: str
    uid: str = ""
    tenant_id: int = 0

    def __post_init__(self) -> None:
        object.__setattr__(self, "uid", self.uid or self.id)

    @cached_property
    def _tenant_key(self) -> str | None:
        # Set for a delivery. Unlike a field, it is not stored when the event is a job's argument.
        return None

    @property
    def tenant(self) -> TenantKey | None:
        """The tenant's id, UUID or primary key, as it was passed. None if there is no tenant.

        Raises:
            TenantKeyUnknown: Only the hash of the key is known.
        """
        return resolve_tenant_key(self.tenant_id, self._tenant_key)

    def as_json(self) -> str:
        """Return the event as JSON. The text is the same in every delivery."""
        attributes = {
            "specversion": "1.0",
            "id": self.id,
            "source": self.source,
            "type": self.type,
            "time": self.time.isoformat(),
            "datacontenttype": "application/json",
            "subject": self.key,
            "data": self.data,
        }
        if self.key is None or self.key == "":
            del attributes["subject"]
        with blaming(Fault.SITE):
            return json.dumps(attributes, cls=_Encoder, ensure_ascii=False, separators=(",", ":"))

"""Which pool each job name runs in, and how many of its jobs share a slot, for a fair claim."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass

from ...definitions.pools import THREADS
from ...definitions.registry import Registry


@dataclass
class SlotUse:
    """Provides the parameter ``slot_use`` of claim_jobs, and follows the registry."""

    registry: Registry
    pool_of: Callable[[str], str]
    _version: int | None = None
    _text: str | None = None

    def describe(self) -> str | None:
        """Return JSON for the names that don't take one thread each, or None if all do."""
        if self._version != self.registry.version:
            self._version = self.registry.version
            slot_use = {
                name: {"pool": None if pool == THREADS else pool, "chunk": definition.chunk}
                for definition in self.registry
                for name in definition.names
                if (pool := self.pool_of(name)) != THREADS or definition.chunk
            }
            self._text = json.dumps(slot_use) if slot_use else None
        return self._text

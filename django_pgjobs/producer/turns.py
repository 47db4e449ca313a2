"""The round robin between the tenants that wait at a limit."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Mapping
from typing import Final

from ..store.gates.admission import UnblockedLimit

#: A limit can have any number of keys. Forgetting one only restarts its round.
_MAX_GATES: Final = 10_000


class TenantTurns:
    """Remembers which tenant this process has served last at each limit. Not thread-safe."""

    def __init__(self) -> None:
        self._served: OrderedDict[str, int] = OrderedDict()

    def note(self, limits: Iterable[UnblockedLimit]) -> None:
        """Remember where an unblocking has stopped."""
        for limit in limits:
            self._served[limit.gate] = limit.last_tenant
            self._served.move_to_end(limit.gate)
            if len(self._served) > _MAX_GATES:
                self._served.popitem(last=False)

    def recall(self, defaults: Mapping[str, int]) -> dict[str, int]:
        """Map each gate to the tenant that was served last, or to its default."""
        return {gate: self._served.get(gate, tenant) for gate, tenant in defaults.items()}

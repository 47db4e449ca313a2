"""Names of gates, as a blocked job has one in ``held_by``: the kind and what it is.

The SQL of assign_positions, breakers and the invariants spells them out too.
"""

from __future__ import annotations

from typing import Final

#: Followed by the name of the limit and, if it has keys, ``/KEY``.
LIMIT: Final = "limit "

#: Followed by ``TENANT/KEY``.
GROUP: Final = "group "

#: Followed by the name of the circuit breaker and, if it has keys, ``/KEY``.
BREAKER: Final = "breaker "

#: Followed by an id.
JOB: Final = "job "
BATCH: Final = "batch "

#: Not gates that hold jobs, but names under which ``job_places`` records jobs that share a key.
#: Followed by ``TENANT/HASH``; see ``store.keys.key_gate``.
KEY: Final = "key "
DEBOUNCE: Final = "debounce "

"""Claim context: the state that the parts of a claimer share."""

from __future__ import annotations

import threading
from dataclasses import dataclass
from random import Random

from ...conf import PgJobsSettings
from ...store.connections.sessions import Session
from ...store.execute import WorkerId
from ..attempts import AttemptsInFlight
from ..capacity import Capacity, Turns
from .queue_order import QueueOrder


@dataclass(frozen=True, slots=True, kw_only=True)
class ClaimContext:
    """What every part of a claimer can use. Only the claimer's thread may use ``session``."""

    session: Session
    worker_id: WorkerId
    settings: PgJobsSettings
    order: QueueOrder
    in_flight: AttemptsInFlight
    capacity: Capacity
    turns: Turns
    stopping: threading.Event
    random: Random

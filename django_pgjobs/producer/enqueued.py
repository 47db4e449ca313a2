"""The path by which pickles name these classes. See ``pickled_from``."""

from __future__ import annotations

from .handles.enqueued import Batch, EnqueuedJob
from .handles.job_states import JobState

__all__ = ["Batch", "EnqueuedJob", "JobState"]

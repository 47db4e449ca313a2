"""Report a step's retry like a failure of its job, although it is stored as a snooze."""

from __future__ import annotations

import traceback
from types import TracebackType

from ....handler.errors import WORKER_FRAME_PATHS
from ....outcomes import find_suspension


def add_handler_frames(step_error: BaseException, error: BaseException) -> None:
    """Extend a step's traceback up to the handler, which ``error`` has suspended.

    When a step is to be retried, its error isn't raised in the handler, so its traceback lacks the
    handler's frames. The error of the step's last try is raised there. Adding the frames gives
    both the same fingerprint, and so puts them in the same error group.
    """
    suspension = find_suspension(error) or error
    step_frames = {frame for frame, _ in traceback.walk_tb(step_error.__traceback__)}
    for frame, line in reversed(list(traceback.walk_tb(suspension.__traceback__))):
        is_worker_frame = frame.f_code.co_filename.startswith(WORKER_FRAME_PATHS)
        if frame not in step_frames and not is_worker_frame:
            # -1 makes Python show the line without marking columns.
            step_error.__traceback__ = TracebackType(step_error.__traceback__, frame, -1, line)

"""An email backend that sends Django's mail through the queue."""

from __future__ import annotations

from .backend import EmailBackend
from .delivery import MessageRejected, send_email
from .options import email_options

__all__ = ["EmailBackend", "MessageRejected", "email_options", "send_email"]

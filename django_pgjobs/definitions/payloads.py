"""Alias of a documented import path. The reference describes the types that arguments may have."""

from __future__ import annotations

from .arguments.codec import MAX_DEPTH
from .arguments.payloads import decode_payload, encode_payload

__all__ = ["MAX_DEPTH", "decode_payload", "encode_payload"]

"""Tests of privacy, encryption, database roles and TLS."""

from __future__ import annotations

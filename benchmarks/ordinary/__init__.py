"""An ordinary site in its fourth month, and the benchmark that measures it."""

from __future__ import annotations

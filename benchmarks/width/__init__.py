"""The cost of each feature through each interface.

These files are copied into older checkouts, so they use only documented names.
"""

from __future__ import annotations

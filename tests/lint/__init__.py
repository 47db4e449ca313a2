"""Checks of text, not of behavior. ``make lint`` runs them; they need no database."""

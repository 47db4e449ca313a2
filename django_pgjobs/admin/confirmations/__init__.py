"""Confirmation pages, which show what an action will do and ask for a reason."""

"""Decide which jobs to take from the database, and when. Start at ``claimer``."""

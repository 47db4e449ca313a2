"""Store schedules, and check the stored ones."""

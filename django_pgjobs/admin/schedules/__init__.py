"""Admin pages for schedules."""

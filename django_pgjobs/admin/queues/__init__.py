"""Admin pages for queues."""

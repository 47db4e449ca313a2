"""The slots that run handlers: threads, an event loop, and child processes."""

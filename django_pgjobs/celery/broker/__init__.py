"""What replaces Celery's broker behind the transport: sending, the bus and remote control."""

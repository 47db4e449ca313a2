"""Stop a handler after a timeout, cancellation or shutdown, and end what it has started."""

"""One attempt inside its slot, from the call of the handler to its outcome: see ``execution``."""

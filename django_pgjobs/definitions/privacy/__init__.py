"""Which arguments are private, and how they are encrypted, masked and removed."""

"""Job arguments: signatures, encoding, encryption and large payloads."""

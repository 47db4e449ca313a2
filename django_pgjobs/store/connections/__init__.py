"""Database connections: sessions, timeouts, pipelining and parameter binding."""

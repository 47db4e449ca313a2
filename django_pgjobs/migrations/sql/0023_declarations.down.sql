-- Reverses 0023_declarations.

DROP TABLE pgjobs_declarations;

-- read_transaction_id: identify the open transaction.
--
-- Returns its id as text, or null if it has written nothing.
-- Locks   nothing.
SELECT pg_current_xact_id_if_assigned()::text AS transaction_id

-- begin_cancellations: let this transaction cancel jobs whose parents have failed, if none is being redriven.
--
-- Comes before resolve_dependents in the same transaction: the snapshot of that is younger, and so has
-- every redrive that was committed. At REPEATABLE READ it would not be, and nothing is allowed.
--
-- Never waits, since a redrive may be part of a long transaction. What is not cancelled now, maintenance
-- cancels. A redrive shares all 16 locks with other redrives; this takes one of them, which is mostly not
-- that of another worker.
--
-- Returns `is_allowed`.
-- Locks   one advisory lock of the class 1785881956 ('jred' in ASCII), until commit.
SELECT current_setting('transaction_isolation') = 'read committed'
    AND pg_try_advisory_xact_lock(1785881956, pg_backend_pid() & 15) AS is_allowed

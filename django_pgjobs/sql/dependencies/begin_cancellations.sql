-- begin_cancellations: allow this transaction to cancel dependents of failed jobs, unless a redrive is running.
--
-- Runs before resolve_dependents in the same transaction, so that the snapshot of that statement includes
-- every committed redrive. At REPEATABLE READ it would not, so cancelling is never allowed there.
--
-- Never waits, because a redrive may be part of a long transaction. The maintenance process cancels
-- whatever is not cancelled now. A redrive takes all 16 locks in shared mode. This takes one of them
-- exclusively, chosen by backend, so that workers rarely collide.
--
-- Returns `is_allowed`.
-- Locks   one advisory lock of the class 1785881956 ('jred' in ASCII), until commit.
SELECT current_setting('transaction_isolation') = 'read committed'
    AND pg_try_advisory_xact_lock(1785881956, pg_backend_pid() & 15) AS is_allowed

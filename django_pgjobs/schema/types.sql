-- The order matters: `status >= 'completed'` means finished. See docs/reference/states.md.
CREATE TYPE job_status AS ENUM (
    'scheduled',  -- not due yet
    'failed',     -- waiting for a retry
    'retryable',  -- snoozed or requeued, without counting the attempt
    'blocked',    -- waiting at the gate in held_by
    'pending',    -- may be claimed now
    'running',    -- owned by a worker under a lease
    'completed',  -- succeeded
    'dead',       -- failed permanently
    'cancelled'   -- cancelled or expired
);

-- The ids of jobs and batches. They can repeat after a failover with data loss, or a restore.
CREATE SEQUENCE jobs_id AS bigint NO CYCLE CACHE 1;

-- The high bits of fencing tokens. A cached sequence would not be monotonic between sessions.
CREATE SEQUENCE jobs_fence AS bigint NO CYCLE CACHE 1;

-- Positions in groups. Those below 2^40 are for jobs from another shard, which go first.
CREATE SEQUENCE jobs_place AS bigint START 1099511627776 NO CYCLE CACHE 1;

-- The newest and the oldest epoch of pending jobs, not counting kept_epochs. See docs/internals/vacuum.md.
-- These values and the following ones are stored in sequences, because a sequence ignores snapshots and leaves no dead
-- rows. Change them only with setval: nextval logs ahead, so the value would jump after a crash.
CREATE SEQUENCE jobs_epoch AS bigint NO CYCLE CACHE 1;
CREATE SEQUENCE jobs_epoch_low AS bigint NO CYCLE CACHE 1;

-- The newest and the oldest epoch of running jobs. These advance even while there is a long backlog.
CREATE SEQUENCE jobs_running_epoch AS bigint NO CYCLE CACHE 1;
CREATE SEQUENCE jobs_running_epoch_low AS bigint NO CYCLE CACHE 1;

-- The current generation of claim_floors.
CREATE SEQUENCE jobs_floors AS bigint NO CYCLE CACHE 1;

-- Where the stager starts to look, in microseconds since 1970; 1 while nothing holds back vacuum.
CREATE SEQUENCE jobs_waiting_floor AS bigint NO CYCLE CACHE 1;

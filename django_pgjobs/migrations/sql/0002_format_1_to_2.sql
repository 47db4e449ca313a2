-- 0002_format_1_to_2: alter the tables of format 1 so that they are as in 0001_initial.up.sql.
--
-- Runs after the tables and functions that format 1 lacks have been created. New columns come last
-- in their tables, so nothing may rely on the order of columns.
--
-- Locks: ACCESS EXCLUSIVE on the tables altered here. jobs_active is rewritten. The history is
-- only read, to build three indexes.

DROP INDEX IF EXISTS jobs_active_claim, jobs_active_held_by, jobs_active_probes;

-- Only breakers held jobs in format 1, so held_by had no kind.
UPDATE jobs_active SET held_by = 'breaker ' || held_by WHERE held_by IS NOT NULL;

-- Before PostgreSQL 17, the expression of a generated column cannot be altered.
ALTER TABLE jobs_active DROP COLUMN claim_order;
ALTER TABLE jobs_active
    ADD COLUMN claim_order bigint NOT NULL GENERATED ALWAYS AS (
        (date_part('epoch', scheduled_at - '2020-01-01 00:00:00+00'::timestamptz) * 1000)::bigint
        - priority * priority_worth
    ) STORED,
    ADD COLUMN cancel_reason text,
    ADD COLUMN batch_id bigint,
    ADD COLUMN held_cost integer,
    ALTER COLUMN held_by TYPE text COLLATE "C",
    DROP CONSTRAINT jobs_active_status,
    DROP CONSTRAINT jobs_active_lease,
    DROP CONSTRAINT jobs_active_attempt,
    DROP CONSTRAINT jobs_active_max_attempts,
    DROP CONSTRAINT jobs_active_priority_worth,
    DROP CONSTRAINT jobs_active_claims,
    DROP CONSTRAINT jobs_active_cancel,
    DROP CONSTRAINT jobs_active_progress,
    DROP CONSTRAINT jobs_active_held,
    DROP CONSTRAINT jobs_active_names,
    ADD CONSTRAINT jobs_active_rules CHECK (
        check_job(
            status, num_nonnulls(fence_token, locked_by, locked_at, lease_expires),
            attempt, max_attempts, claims, generation, priority_worth, cancel_requested, progress, held_by,
            job_name, queue_name, idempotency_key, group_key
        )
    );

CREATE INDEX jobs_active_claim ON jobs_active (epoch, queue_name, tenant_id, claim_order, id)
    WHERE status = 'pending';
CREATE INDEX jobs_active_held_by ON jobs_active (held_by, (max_attempts = 1), claims, id)
    WHERE held_by IS NOT NULL;
CREATE INDEX jobs_active_lines ON jobs_active (held_by, tenant_id, claim_order, id)
    WHERE held_by IS NOT NULL;
CREATE INDEX jobs_active_batch ON jobs_active (batch_id, id) WHERE batch_id IS NOT NULL;

ALTER TABLE jobs_completed
    ADD COLUMN batch_id bigint,
    ADD COLUMN log text;

DROP INDEX IF EXISTS jobs_completed_fingerprint;
CREATE INDEX jobs_completed_fingerprint ON jobs_completed (fingerprint, id) INCLUDE (status, completed_at)
    WHERE fingerprint IS NOT NULL;
CREATE INDEX jobs_completed_batch ON jobs_completed (batch_id, id) INCLUDE (status, completed_at)
    WHERE batch_id IS NOT NULL;

ALTER TABLE job_attempts
    ADD COLUMN release text NOT NULL DEFAULT '',
    ADD COLUMN log text;

DROP INDEX IF EXISTS job_attempts_fingerprint;
CREATE INDEX job_attempts_fingerprint ON job_attempts (fingerprint, finished_at) INCLUDE (tenant_id)
    WHERE fingerprint IS NOT NULL;

ALTER TABLE queue_config
    ADD COLUMN pause_reason text NOT NULL DEFAULT '',
    ADD COLUMN paused_until timestamptz,
    ADD COLUMN target interval,
    ADD CONSTRAINT queue_config_target CHECK (
        target BETWEEN interval '1 millisecond' AND interval '1000 years'
    ),
    DROP CONSTRAINT queue_config_paused,
    ADD CONSTRAINT queue_config_paused CHECK (
        paused = (paused_at IS NOT NULL) AND (paused OR paused_until IS NULL)
    );

ALTER TABLE cron_schedules
    ADD COLUMN expires interval,
    ADD CONSTRAINT cron_schedules_expires CHECK (expires > interval '0');

ALTER TABLE breakers
    ADD COLUMN keyed_by text,
    ADD COLUMN opened_at timestamptz,
    DROP CONSTRAINT breakers_retry_at,
    ADD CONSTRAINT breakers_retry_at CHECK (retry_at IS NULL OR state <> 'closed');

-- A half-open breaker had no retry_at in format 1. Without one it would never send another probe.
UPDATE breakers
SET opened_at = changed_at,
    retry_at = CASE state WHEN 'half_open' THEN changed_at ELSE retry_at END
WHERE state <> 'closed';

DROP INDEX IF EXISTS breakers_open;
CREATE INDEX breakers_open ON breakers (name) WHERE state <> 'closed' AND keyed_by IS NULL;
CREATE INDEX breakers_keys ON breakers (keyed_by) WHERE keyed_by IS NOT NULL;

ALTER TABLE job_workers
    ADD COLUMN slots jsonb NOT NULL DEFAULT '{}',
    ADD COLUMN release text NOT NULL DEFAULT '',
    ADD COLUMN memory_bytes bigint NOT NULL DEFAULT 0,
    ADD COLUMN is_draining boolean NOT NULL DEFAULT false,
    ADD CONSTRAINT job_workers_channel CHECK (octet_length(channel) BETWEEN 1 AND 63);

-- The planner has no statistics of the new columns, and autovacuum may not come for hours.
ANALYZE jobs_active;

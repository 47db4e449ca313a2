-- erase_text: remove a text from what belongs to no single job.
--
-- text  text  such as a person's address; not empty; its case does not count
--
-- Batches lose their name, entries of the audit log their details and their reason, and so do bulk acts and
-- pauses. Keys that are made of the text go, what limits and circuit breakers have counted for it, and results
-- that were kept of deleted jobs.
--
-- Returns how many `entries` of the audit log were changed.
-- Locks   those rows, until commit.
WITH entries AS (
    UPDATE admin_audit_log
    SET details = '{"erased": true}',
        reason = '',
        subject = CASE
            WHEN strpos(lower(admin_audit_log.subject), lower(%(text)s::text)) > 0 THEN ''
            ELSE admin_audit_log.subject
        END
    WHERE strpos(
        lower(concat_ws(' ', admin_audit_log.subject, admin_audit_log.reason, admin_audit_log.details::text)),
        lower(%(text)s::text)
    ) > 0
    RETURNING admin_audit_log.id
),
acts AS (
    UPDATE bulk_acts
    SET reason = ''
    WHERE strpos(lower(bulk_acts.reason), lower(%(text)s::text)) > 0
),
pauses AS (
    UPDATE queue_config
    SET pause_reason = ''
    WHERE strpos(lower(queue_config.pause_reason), lower(%(text)s::text)) > 0
),
batches AS (
    UPDATE job_batches
    SET name = ''
    WHERE strpos(lower(job_batches.name), lower(%(text)s::text)) > 0
),
keys AS (
    DELETE FROM job_keys
    WHERE strpos(lower(job_keys.idempotency_key), lower(%(text)s::text)) > 0
),
uses AS (
    DELETE FROM limit_uses
    WHERE strpos(lower(limit_uses.gate), lower(%(text)s::text)) > 0
),
breaker_keys AS (
    DELETE FROM breakers
    WHERE breakers.keyed_by IS NOT NULL
        AND strpos(lower(concat_ws(' ', breakers.name, breakers.reason)), lower(%(text)s::text)) > 0
),
breaker_reasons AS (
    UPDATE breakers
    SET reason = ''
    WHERE breakers.keyed_by IS NULL
        AND strpos(lower(breakers.reason), lower(%(text)s::text)) > 0
),
results AS (
    UPDATE job_dependencies
    SET result = NULL
    WHERE strpos(lower(job_dependencies.result::text), lower(%(text)s::text)) > 0
),
batch_results AS (
    UPDATE pgjobs_batch_outcomes AS kept
    SET result = NULL
    WHERE strpos(lower(kept.result::text), lower(%(text)s::text)) > 0
),
changes AS (
    DELETE FROM pgjobs_gate_changes
    WHERE strpos(lower(pgjobs_gate_changes.gate COLLATE "default"), lower(%(text)s::text)) > 0
),
-- It may quote a statement of the project. Maintenance soon writes it anew.
facts AS (
    DELETE FROM database_state
    WHERE strpos(lower(database_state.facts::text), lower(%(text)s::text)) > 0
),
outcomes AS (
    DELETE FROM outcome_counts
    WHERE strpos(lower(outcome_counts.subject), lower(%(text)s::text)) > 0
)
SELECT count(*) AS entries
FROM entries

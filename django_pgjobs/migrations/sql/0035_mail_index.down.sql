-- Reverses 0035_mail_index.

DROP INDEX jobs_active_mail;

-- Prepares a schema of format 5, which version 0.4 wrote, for upgrade.sql.

ALTER FUNCTION :schema.enqueue_v1 RENAME TO enqueue_v4;
ALTER FUNCTION :schema.send_v2 RENAME TO send_v4;
ALTER TABLE :schema.header RENAME copier TO copier_id;

DROP ROUTINE
    :schema.read_v3, :schema.read_unconfirmed_v3, :schema.commit_v3, :schema.manage_v3, :schema.move_v3,
    :schema.hash_log_v3;

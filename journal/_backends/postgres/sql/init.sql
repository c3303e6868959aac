    -- Create the journal's schema and tables.
    IF NOT is_new THEN
        RAISE duplicate_table USING MESSAGE = 'the schema already contains a journal. Run this script only once. '
            'To upgrade the journal, use the script from `journal store migrate --sql URL`';
    END IF;
    -- CREATE SCHEMA IF NOT EXISTS would need the CREATE privilege on the database even if the schema exists.
    IF to_regnamespace(':schema') IS NULL THEN
        CREATE SCHEMA :schema;
    END IF;
    SET LOCAL search_path = :schema, pg_temp;
    EXECUTE $tables$
{tables}
    $tables$;
    SET LOCAL search_path = pg_catalog, pg_temp;

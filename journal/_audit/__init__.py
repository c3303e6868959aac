"""The service's structured log: writing it, reading it back, and comparing it with the journal.

    comparison   the rules of `journal audit logs`, including which fields have to match
    log_reader   decides which lines refer to the journal's records; a restore uses it too
    log_parsing  finds a line inside whatever a formatter has added
    log_files    reads files, and undoes compression and the line splitting of container runtimes
    log_writer   chooses the event and the fields for each committed record, and logs them
    log_lines    formats a line's text

This package may do I/O: it calls the logger, reads files and sorts lines in a temporary database.
"""

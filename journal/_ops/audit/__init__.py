"""Reading the service's logs, and comparing them with the journal. `journal._engine.logging` writes them.

    comparison   the rules of `journal audit logs`, including which fields have to match
    log_reader   decides which lines refer to the journal's records; a restore uses it too
    log_parsing  finds a line of the journal inside whatever a formatter has added
    log_files    reads files, and undoes compression and the line splitting of container runtimes

This package may do I/O: it reads files, and sorts lines in a temporary database.
"""

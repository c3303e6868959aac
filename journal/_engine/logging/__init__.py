"""The lines that the journal writes to the service's logger. `journal._ops.audit` reads them back.

    log_writer  chooses the event and the fields for each committed record, and logs them
    log_lines   formats a line's text

This package may do I/O: it calls the logger.
"""

"""Twelve nights of a script with `run_rows`, judged by a model that only knows the files and the providers' books.

    providers   a bank, a mailer and a CRM, with their books and the faults of their requests
    script      the four programs, and one run in fake time that may be killed
    model       what may be sent, and what the report has to say
    operator    the remedies of the report, the upkeep, and the checklist after a restore
    histories   the edits, wrong files and faults of each night

A seed repeats its history exactly, unless the script has several workers, whose threads are real.
"""

"""A payout script that calls `recover` with `keep_going` night after night, judged by its providers' own books.

Runs are killed, interrupted and overlap, providers reject rows or go down, rows are corrected at any time, and an
operator acts on what earlier runs have left. To run only this part of the consumers' simulation, name it `batches`.

    rows       the list, its versions and their intents
    books      what a provider has done for one row, and the faults of its requests
    operator   the actions that a person takes on a `Leftover`
    checks     what `left` and the status have to say
    workload   the nights, and the runs that follow once the faults have ended
"""

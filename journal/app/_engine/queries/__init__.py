"""The queries of `App`, which `journal.admin` also uses. They only read.

search  the jobs that match some filters
audit   the differences between an effect's outcomes and the records of its provider
causes  why a job or an effect has stopped, and which of them have the same cause
"""

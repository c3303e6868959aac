"""Helpers that know nothing of journals. They import only from this folder.

locks, files, processes  the calls that depend on the operating system: 64-bit Linux, macOS or Windows
system                   what those three share
signals                  requests to exit, and broken pipes
process_groups           forks and kills groups of processes, to simulate crashes
imports                  late imports that are safe during a fork
sizes                    the limits and defaults of the public API
times                    converts times and durations without using the arithmetic of a subclass
redaction                formats exceptions without their secrets
masking                  finds and masks credentials and email addresses in a text
hidden_secrets           remembers the secrets that an effect has used, so that they are masked too
escaping                 makes untrusted text safe to show on one line
tracing                  the interface through which a tracing library follows an event
contexts                 context managers that leave an application's exception unchanged
causes                   finds the exceptions that led to another one
statuses                 reads the HTTP status from a response or an exception
marks                    notes on an exception object where it came from
generics                 the type variables that modules share
databases                one interface to the transactions of each database library
django_connections       distinguishes the Django connections of a caller from those of the library
commit_hooks             calls a function after the commit of a Django connection or a SQLAlchemy session

`locks`, `files`, `processes`, `system`, `signals`, `process_groups`, `databases`, `django_connections` and
`commit_hooks` may do I/O, and only packages that may do I/O themselves can import them. Any package can use the other
modules.
"""

"""What the engine, the stores and the operator's code all build on.

    primitives  the requests that the rules yield, and the checks of arguments
    storage     the interface that a store implements
    codec       the encoding of the application's values and keys
    format      the stored records and tables
    support     helpers that know nothing of journals

Only some modules of `support` may do I/O.
"""

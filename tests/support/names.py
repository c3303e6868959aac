"""Names in the public contract, listed independently of the package."""

ERROR_SUBCLASSES = [
    "IdentityConflictError",
    "SequenceConflictError",
    "InvalidOperationError",
    "OperationRefusedError",
    "InvalidCursorError",
    "CompactedCursorError",
    "InvalidCompactionError",
    "EffectUnresolvedError",
    "EffectFailedError",
    "EffectConflictError",
    "EffectInFlightError",
    "CorruptRecordError",
    "JournalFullError",
    "JournalUsageError",
    "JournalClosedError",
    "JournalBusyError",
    "UnsupportedFormatError",
]

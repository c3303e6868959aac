"""The short form of the restore checklist, which the commands and the web interface show."""

from typing import Final

RESTORE_STEPS: Final = (
    "Collect every process's logs since the backup, including the rotated files, in a directory named old.",
    "If you have loaded a PostgreSQL dump, run `journal store migrate`, and call grant_access for each role.",
    "Save your read models' tables, which may have the only copy of the lost requests, and rebuild them.",
    "If an operator has corrected an effect's result since the backup, repeat that `journal resolve --accepted`.",
    "Confirm the restore with the old logs.",
    "Start the service. Streams that have lost something are held, and the others carry on.",
    "Resubmit the requests that `journal status --full` lists, oldest first, and run `journal store release`.",
    "Decide whatever `journal status` still shows.",
    "Acknowledge each effect that is still missing, and refund or keep it.",
)

"""Adds crash points, counters and a planted bug to the mirror's code in one process."""

from typing import Any
from unittest import mock

from journal._backends.lmdb.mirror import writer
from journal._backends.lmdb.mirror.format import HEADER_BYTES, Frame, Mark, MirrorFiles
from tests.faults.chaos.mirror.site import MirrorSite


def install(site: MirrorSite, bug: str | None) -> None:
    real_write_header = MirrorFiles.write_header
    real_catch_up = writer.catch_up

    def write_header(files: MirrorFiles, file: int, mark: Mark) -> None:
        site.crash_points.reach("mid-frame")
        is_first_frame = mark.number > 0 and mark.start == HEADER_BYTES
        switches = is_first_frame and files.read_headers()[-1].file != mark.file
        real_write_header(files, file, mark)
        if switches:
            site.counters.add("switches of files")
        site.crash_points.reach("after-frame")

    def catch_up(*arguments: Any, **options: Any) -> bool:
        has_redone = real_catch_up(*arguments, **options)
        if has_redone:
            site.counters.add("frames redone")
        return has_redone

    mock.patch.object(MirrorFiles, "write_header", write_header).start()
    mock.patch.object(writer, "catch_up", catch_up).start()
    if bug == "empty-redo":  # The journal takes the mark of a frame that it lacks, but not the rows.
        mock.patch.object(Frame, "changes", return_value={}).start()

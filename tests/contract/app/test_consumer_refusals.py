"""An app's error hooks hear of a permanent failure, although it does not stop the consumer."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

from journal import App, Committed, Intent


def test_permanent_failure_is_reported_once(path: Path) -> None:
    refusal = PermissionError("550 no such mailbox")
    reported: list[BaseException] = []

    def send() -> None:
        raise refusal

    def intents(_: Committed) -> list[Intent]:
        return [Intent("welcome", send, idempotent=False, permanent=PermissionError)]

    with ThreadPoolExecutor() as pool, closing(App(path)) as app:
        app.on_error(lambda error, _: reported.append(error))
        pool.submit(app.journal.consume, "mail", intents=intents, start="beginning")
        for op_id in ("fails", "replays the failure"):
            event = app.journal.append("orders", "gone", op_id=op_id)
            app.journal.wait_for_cursor("mail", event.position, timeout=10)
    assert reported == [refusal]

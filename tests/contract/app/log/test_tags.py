"""Tags and jobs."""

import contextlib
from typing import Any

from journal import App
from tests.contract.log.posts import Event, Posted, by_topic, positions, times_behind


def test_jobs_tag_their_events_but_not_their_inputs(path: Any) -> None:
    with contextlib.closing(App(path, events=Event, tags=[by_topic])) as app:

        @app.handler
        def publish(event: Posted) -> None:
            app.journal.append("posts", event, op_id="published")

        assert positions(app.journal, "a") == []
        publish.submit(Posted(["a"]), id="1")
        app.recover()

        assert [each.stream for each in app.journal.read(by_topic("a"))] == ["posts"]
        assert times_behind(app.journal) == 0

"""The window and the groups, which need no journal."""

from recovery.scheduling.groups import Groups
from recovery.scheduling.window import EVENTS_PER_WORKER, Window

MEGABYTE = 1024 * 1024


def start_all(groups: Groups) -> list[int]:
    started = []
    while group := groups.first_ready():
        started.append(groups.start(group))
    return started


def test_cursor_passes_only_the_prefix_that_was_removed() -> None:
    window: Window[str] = Window(2, concurrency=4)
    for position in (3, 5, 8):
        window.add(position)

    window.remove(5)
    assert (window.cursor, window.is_first(3), window.is_first(8)) == (2, True, False)
    window.remove(3)
    assert (window.cursor, window.is_first(8), window.has_one_event()) == (5, True, True)


def test_removed_events_take_room_until_the_cursor_passes_them() -> None:
    window: Window[str] = Window(0, concurrency=2)
    window.add(1)
    for position in range(2, 2 * EVENTS_PER_WORKER + 1):
        assert not window.is_full()
        window.add(position)
        window.remove(position)

    assert window.is_full()
    window.remove(1)
    assert not window.is_full()


def test_only_events_that_wait_for_their_turn_count_against_the_memory() -> None:
    window: Window[str] = Window(0, concurrency=2)
    for position in (1, 2, 3):
        window.add(position)
        window.keep(position, f"order {position}", 2 * MEGABYTE)

    assert window.take(1) == "order 1"
    assert window.has_enough_data()
    window.remove(2)
    assert not window.has_enough_data()


def test_event_starts_once_the_previous_one_of_its_group_has_finished() -> None:
    groups = Groups()
    for position, customer in enumerate(["ann", "ann", "bob", "ann"], 1):
        groups.add(position, customer)

    assert start_all(groups) == [1, 3]
    groups.finish(3)
    assert start_all(groups) == []
    groups.finish(1)
    assert start_all(groups) == [2]


def test_events_without_a_key_do_not_wait_for_each_other() -> None:
    groups = Groups()
    groups.add(1, None)
    groups.add(2, None)

    assert start_all(groups) == [1, 2]


def test_long_group_lets_the_others_go_first_after_each_event() -> None:
    groups = Groups()
    groups.add(1, "ann")
    groups.add(2, "ann")
    start_all(groups)
    groups.add(3, "bob")

    groups.finish(1)

    assert start_all(groups) == [3, 2]

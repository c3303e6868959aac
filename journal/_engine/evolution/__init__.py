"""Schema evolution: finding the type changes that would make two releases silently misread each other's events.

    review           checks a release at `open`, ignoring changes that no stored event or other writer can notice
    stored_events    checks every stored event against the current types, for `verify(deep=True)`
    changes          compares the running code's types with their histories, and describes each problem
    shape_changes    finds renamed fields and changed defaults
    lookalikes       finds classes added to a union that the previous release would read as another member
    nameless_events  finds events that were stored without a class name, and that a union would misread
    history          stores the shapes that each type has had; `journal._base.codec.shapes` defines a shape

The comparison is a heuristic. It can keep a journal from opening, but it never decides how an event is read.

This package does no I/O.
"""

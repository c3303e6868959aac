"""Finds the changes of types by which two releases of a service would silently misread each other's values.

- `history` stores the shapes that each type has had. `journal._codec.shapes` defines a shape.
- `changes` compares the types of the running code with those histories, and describes what it finds.
- `nameless_events` finds the stored events of a former sole class that a union would read as another class.
- `review` reads the histories, and leaves out the changes that no stored value or other writer can notice.

The comparison is a guess. It can refuse to open a journal, but it never decides how a value is read.
"""

"""`Saga`, which runs a list of steps and undoes them if one fails. Import its names from `journal`.

This is a layer above `Journal` and `AsyncJournal`, and the engine doesn't know about it. A saga is a stream. Its events
only hold decisions, such as a cancellation, whereas the effects of its steps and undos alone say what has happened.

    declarations  `Step`, `Undo` and `Wait`, and the `SagaState` that their functions receive
    validation    finds the mistakes in a list of steps
    decisions     the stored events, and the reducer that settles every race between them
    declines      retries the declines from which a saga can't go on
    definition    one release's steps, and whether they can run a stored plan
    states        builds a `SagaState` from the decisions and the effects
    turns         yields the effects of one event
    storage       the reads and writes for which the journals have no public method
    running       runs one saga in the caller
    progress      what an operator sees of a saga
    saga          the public class

The names of the stored classes and commands include their module, so `decisions` must not move.
"""

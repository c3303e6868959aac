"""The worker, which claims jobs and calls their handlers.

`dispatcher` claims jobs when there is room, and `runner` calls their handlers. `Services.listing` in `services` lists
the background duties. To add one, start at `journal.app._engine.services`.
"""

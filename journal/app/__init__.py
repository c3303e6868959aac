"""`App`: durable handlers, effects and steps, and the workers that run them. `Journal` works without this package.

Start with `application`, which has `App`, and `handlers`, which has `Handler` and `Job`. `decorators` wraps effects and
steps, and `context` runs their calls in the current job.

    _engine      the rules by which jobs run, without I/O or threads
    worker       claims jobs, and calls their handlers
    read_models  keeps SQL tables up to date with the events
"""

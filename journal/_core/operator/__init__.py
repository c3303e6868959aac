"""What a person decides. `journal.admin` and `Journal` offer these actions.

    resolution  resolves or clears an effect, and confirms a restore
    consumers   retries a consumer, skips its event, and moves or deletes its cursor
    bulk        retries or cancels all jobs that match a filter, after a preview

The actions on a single job are in `journal._core.jobs.changes`, because handlers take them too.
"""

"""`run_rows` shares a commit between two effects of a row, unless the row has changed in between."""

import journal
from journal import Intent
from journal._backends.lmdb.store import LmdbStore


def count_commits(path, monkeypatch, names):
    commits = []
    commit = LmdbStore.commit

    def count(*arguments, **options):
        commits.append(1)
        return commit(*arguments, **options)

    with journal.open(path, create=True) as j, monkeypatch.context() as patch:
        patch.setattr(LmdbStore, "commit", count)
        j.run_rows("list", {"ann": 1}, intents=lambda row: [Intent((name, row.id), str) for name in names])
    return len(commits)


def test_second_effect_of_a_row_adds_one_commit(tmp_path, monkeypatch, no_timed_work):
    one = count_commits(tmp_path / "one", monkeypatch, ["pay"])
    two = count_commits(tmp_path / "two", monkeypatch, ["pay", "mail"])

    assert two == one + 1


def test_effects_of_a_version_that_was_replaced_during_an_effect_do_not_start(tmp_path):
    sent = []

    def replace_both():
        for row_id in ("ann", "bob"):
            j.append(row_id, "new", op_id="later")

    def intents(row):
        mail = Intent(("mail", row.id), lambda: sent.append(row.id))
        return [Intent(("pay", row.id), replace_both), mail] if row.id == "ann" else [mail]

    with journal.open(tmp_path / "list", create=True) as j:
        j.run_rows("list", {"ann": "old", "bob": "old"}, intents=intents)

    assert sent == []

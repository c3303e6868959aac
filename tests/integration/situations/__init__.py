"""Checks what an operator is told and offered, in each situation that a journal can be in.

`table.py` lists the situations, with the steps that stage each one on a `Service`, and what is then true. The test
compares the command line, the pages and `j.admin` with that truth, and runs every command and form that they offer.
`properties.py` has what must hold in all of them.
To cover a new kind of problem, add a row to the table.

`promises.py` has one more property, which needs the program to run again: what a preview or an offer promises is what
the next run does. Its scenes are in `programs.py`. When you add words that make a promise, list them in `PROMISES`.
"""

import pytest

pytest.register_assert_rewrite("tests.integration.situations.properties")

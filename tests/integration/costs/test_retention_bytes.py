"""The bytes that an expired job leaves. The files are rewritten first, because a small journal is mostly free space."""

import contextlib
from pathlib import Path
from typing import Any

import pytest

from benchmarks.app.jobs.retention import Service
from tests.support.postgres import sql

BYTES_PER_JOB_MAX = {"LMDB": 250, "PostgreSQL": 500}

JOBS = 300


@pytest.mark.parametrize("store", ["LMDB", pytest.param("PostgreSQL", marks=pytest.mark.postgres)])
def test_expired_job_leaves_few_bytes(request: pytest.FixtureRequest, tmp_path: Path, store: str) -> None:
    location: Any = tmp_path / "journal" if store == "LMDB" else request.getfixturevalue("postgres_url")
    sizes = []
    with contextlib.closing((service := Service(location)).app) as app:
        for jobs in (2, JOBS):
            service.run_days(1, jobs)
            app.journal.vacuum()
            if store == "PostgreSQL":
                sql(location, "VACUUM FULL log, map, receipts")
            sizes.append(app.journal.stats().used_bytes)

    assert 0 < (sizes[1] - sizes[0]) / JOBS <= BYTES_PER_JOB_MAX[store]
